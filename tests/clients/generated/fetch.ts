// Uses the client that openapi-generator's typescript-fetch writes to ./client.
import { Configuration, GetConfigEnvSeparatorEnum, RESTApi } from "./client/index";

export async function run(basePath: string): Promise<object> {
  const api = new RESTApi(new Configuration({ basePath }));
  await api.putConfig({ prefix: "fetch/", format: "yaml", body: new Blob(["db:\n  port: 5432\n"]) });
  const prefix = ["fetch/"];
  const envSeparator = GetConfigEnvSeparatorEnum.DoubleUnderscore;
  const variables = await api.getConfigRaw({ prefix, format: "env", envSeparator });
  return {
    document: await api.getConfig({ prefix, format: "json" }),
    env: await variables.raw.text(),
    value: await (await api.getKeyRaw({ key: "fetch/db/port" })).raw.text(),
    listed: (await api.listKeys({ directory: "fetch", prefix: true })).kvs?.map(({ key }) => key),
  };
}
