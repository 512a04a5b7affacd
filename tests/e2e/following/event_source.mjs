// Prints the events of some URLs, as a plain EventSource receives them: node event_source.mjs NAME URL...
import { EventSource } from "eventsource";

const [, , ...words] = process.argv;
while (words.length) {
  const [name, url] = words.splice(0, 2);
  const source = new EventSource(url);
  source.onopen = () => console.log(name, "open");
  source.onerror = () => console.log(name, "ERROR");
  for (const type of ["put", "document"]) source.addEventListener(type, (event) => console.log(name, event.data));
  // The reference says to read the keys again.
  source.addEventListener("compacted", async () => console.log(name, await (await fetch(url.replace(/.watch$/, ""))).text()));
}
// The package's reconnection timer does not keep Node.js running, as a service's listener would.
setInterval(() => {}, 60_000);
