// Uses the types that openapi-typescript generates from /openapi.json, against a running node.
import createClient from "openapi-fetch";
import type { components, paths } from "./schema.js";

type Schemas = components["schemas"];

function required<T>(result: { data?: T; error?: unknown }): T {
  if (result.data === undefined) throw new Error(JSON.stringify(result.error));
  return result.data;
}

export async function run(baseUrl: string): Promise<unknown> {
  const api = createClient<paths>({ baseUrl });

  const rules = { schema: { type: "object" }, keep_versions: 3 };
  await api.PUT("/v1/policies/{prefix}", { params: { path: { prefix: "app/" } }, body: rules });
  const policies = required(await api.GET("/v1/policies")).policies;

  const then: Schemas["Txn"]["then"] = [{ put: "app/a", value: "1" }];
  const txn = required(await api.POST("/v1/txn", { body: { then } }));

  const page = required(
    await api.GET("/v1/kv/{key}", { params: { path: { key: "app/" }, query: { prefix: true } } }),
  );
  if (typeof page !== "object" || page === null || !("kvs" in page)) throw new Error("no listing");
  const keys: Schemas["Key"][] = page.kvs;
  // @ts-expect-error: the items are typed, so a misspelled field does not compile.
  page.kvs.map((key) => key.mod_revison);

  await api.PUT("/v1/services/{service}/{instance}", {
    params: { path: { service: "web", instance: "1" }, query: { ttl: "1m" } },
    body: { address: "127.0.0.1:8080" },
  });
  const web = required(
    await api.GET("/v1/services/{service}", { params: { path: { service: "web" } } }),
  );
  if (typeof web !== "object" || !("instances" in web)) throw new Error("no instances");
  const addresses: string[] = web.instances.map((instance) => instance.address);

  // With `format`, this route returns a document of any shape instead.
  const view = required(
    await api.GET("/v1/config", { params: { query: { prefix: ["app/"] } } }),
  ) as Schemas["ConfigView"];
  const range = required(await api.POST("/v3/kv/range", { body: { key: btoa("app/a") } }));

  required(await api.PATCH("/v1/config", { params: { query: { prefix: "file/" } }, body: { port: 80 } }));
  const document = required(
    await api.GET("/v1/config", { params: { query: { prefix: ["file/"], format: "json" } } }),
  );

  return {
    document,
    kept: policies.map((policy): number => policy.keep_versions),
    succeeded: txn.succeeded,
    keys: keys.map((key) => [key.key, key.value, key.version]),
    addresses,
    values: view.layers.flatMap((layer) => layer.items.map((item) => item.value)),
    count: range.count,
  };
}
