// A server that knows nothing of kvstore, and responds with the regions in its file.
package main

import (
	"encoding/json"
	"log"
	"net/http"
	"os"
)

func main() {
	var config struct {
		Regions []string
		Server  struct{ Port int }
	}
	content, err := os.ReadFile("config.json")
	if err == nil {
		err = json.Unmarshal(content, &config)
	}
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode([][]string{config.Regions})
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
