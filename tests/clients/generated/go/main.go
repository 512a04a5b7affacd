//go:build ignore

// Uses the package that oapi-codegen generates from /openapi.json. Arguments: a URL, and values to store.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"kvstore.test/generated/api"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx, client := context.Background(), must(api.NewClientWithResponses(os.Args[1]))
	result := map[string][]string{}
	for number, value := range os.Args[2:] {
		key := fmt.Sprintf("go/%d", number)
		must(client.PutKeyWithBodyWithResponse(ctx, key, nil, "application/octet-stream", strings.NewReader(value)))
		result["read"] = append(result["read"], string(must(client.GetKeyWithResponse(ctx, key, nil)).Body))
	}
	for _, key := range must(client.ListKeysWithResponse(ctx, "go", &api.ListKeysParams{Prefix: true})).JSON200.Kvs {
		result["listed"] = append(result["listed"], *key.Value)
	}

	ttl := "1m"
	registration := api.Registration{Address: "127.0.0.1:8080"}
	must(client.PutInstanceWithResponse(ctx, "go", "1", &api.PutInstanceParams{Ttl: &ttl}, registration))
	service := must(client.GetServiceWithResponse(ctx, "go", nil))
	for _, instance := range must(service.JSON200.AsInstances()).Instances {
		result["addresses"] = append(result["addresses"], instance.Address)
	}

	prefix, from, to := "go-file/", api.PutConfigParamsFormat("yaml"), api.GetConfigParamsFormat("json")
	file := strings.NewReader("layers: 1")
	must(client.PutConfigWithBodyWithResponse(ctx, &api.PutConfigParams{Prefix: &prefix, Format: &from}, "application/octet-stream", file))
	must(client.PatchConfigWithResponse(ctx, &api.PatchConfigParams{Prefix: &prefix}, map[string]any{"on": true}))
	document := *must(client.GetConfigWithResponse(ctx, &api.GetConfigParams{Prefix: &[]string{prefix}, Format: &to})).JSON200
	if document["layers"] != 1.0 || document["on"] != true {
		panic(fmt.Sprint(document))
	}
	os.Stdout.Write(must(json.Marshal(result)))
}
