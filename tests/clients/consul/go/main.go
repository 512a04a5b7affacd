// Command stock is a service that uses consul/api and viper, and reports what they give it.
//
// Usage: stock PORT, with CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN set.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/consul/api/v2"
	"github.com/spf13/viper"
	_ "github.com/spf13/viper/remote"
)

var state sync.Map

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// repeat runs step forever, and logs its errors.
func repeat(step func() error) {
	for ; ; time.Sleep(500 * time.Millisecond) {
		if err := step(); err != nil {
			log.Print(err)
		}
	}
}

// follow repeats a blocking query. It exits if the index decreases.
func follow(query func(*api.QueryOptions) (*api.QueryMeta, error)) {
	options := &api.QueryOptions{}
	repeat(func() error {
		meta, err := query(options)
		if err != nil {
			return err
		}
		if meta.LastIndex < options.WaitIndex {
			log.Fatalf("the index decreased from %d to %d", options.WaitIndex, meta.LastIndex)
		}
		options.WaitIndex = meta.LastIndex
		return nil
	})
}

// checkWrites creates a key with check-and-set, and deletes it.
func checkWrites(kv *api.KV) {
	pair := &api.KVPair{Key: "config/stock/once", Value: []byte("1")}
	for _, expected := range []bool{true, false} {
		created, _, err := kv.CAS(pair, nil)
		must(err)
		if created != expected {
			log.Fatalf("CAS returned %v; expected %v", created, expected)
		}
	}
	_, err := kv.Delete(pair.Key, nil)
	must(err)
}

func main() {
	port, err := strconv.Atoi(os.Args[1])
	must(err)
	client, err := api.NewClient(api.DefaultConfig())
	must(err)
	checkWrites(client.KV())

	must(client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		Name: "stock", Port: port, Check: &api.AgentServiceCheck{TTL: "60s"},
	}))
	go repeat(func() error { return client.Agent().UpdateTTL("service:stock", "", api.HealthPassing) })

	go follow(func(options *api.QueryOptions) (*api.QueryMeta, error) {
		pair, meta, err := client.KV().Get("config/stock/greeting", options)
		if pair != nil {
			state.Store("greeting", string(pair.Value))
		}
		return meta, err
	})
	go follow(func(options *api.QueryOptions) (*api.QueryMeta, error) {
		entries, meta, err := client.Health().Service("billing", "", true, options)
		if err == nil {
			addresses := []string{}
			for _, entry := range entries {
				addresses = append(addresses, fmt.Sprintf("%s:%d", entry.Service.Address, entry.Service.Port))
			}
			state.Store("billing", addresses)
		}
		return meta, err
	})

	must(viper.AddRemoteProvider("consul", os.Getenv("CONSUL_HTTP_ADDR"), "config/stock/app.json"))
	viper.SetConfigType("json")
	must(viper.ReadRemoteConfig())
	go repeat(func() error {
		state.Store("viper", viper.GetString("greeting"))
		return viper.WatchRemoteConfig()
	})

	http.HandleFunc("/{name}", func(writer http.ResponseWriter, request *http.Request) {
		value, _ := state.Load(request.PathValue("name"))
		must(json.NewEncoder(writer).Encode(value))
	})
	must(http.ListenAndServe(fmt.Sprintf("127.0.0.1:%d", port), nil))
}
