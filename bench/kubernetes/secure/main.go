// Command secure loads a cluster over gRPC with TLS and authentication, using etcd's client.
// A load prints START after logging in, and a RESULT line with JSON at the end.
// See ../../secure_load.py, which runs it.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	dialTimeout  = 20 * time.Second
	heavyClients = 8
	listBatches  = 100
	listBytes    = 2048
)

var (
	endpoints = flag.String("endpoints", "", "comma-separated node `URL`s")
	caFile    = flag.String("ca", "", "CA certificate `file`")
	seconds   = flag.Int("seconds", 3, "duration of the load")
	callers   = flag.Int("callers", 0, "number of concurrent heavy callers")
	size      = flag.Int("size", 256, "value size in bytes")
	withLight = flag.Bool("light", false, "also measure a light client")
)

func main() {
	flag.Parse()
	prefix := fmt.Sprintf("heavy/%d/", *size)
	switch flag.Arg(0) {
	case "setup":
		setup()
	case "compact":
		root, ctx := connect("root"), context.Background()
		// Write first: after a read-only load there is nothing new to compact.
		revision := must(root.Put(ctx, "compact", "")).Header.Revision
		must(root.Compact(ctx, revision, clientv3.WithCompactPhysical()))
	case "put":
		run(put(prefix, *size))
	case "get":
		fill(connect("heavy"), prefix, *size)
		run(get(prefix))
	case "list":
		run(list("heavy/list/", listBatches*keys))
	case "light":
		client := connect("light")
		fmt.Println("START")
		must(0, json.NewEncoder(os.Stdout).Encode(paced(client, duration())))
	default:
		must(0, fmt.Errorf("unknown command %q; use setup, compact, put, get or list", flag.Arg(0)))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
	return value
}

func duration() time.Duration { return time.Duration(*seconds) * time.Second }

// connect logs in as a user whose password equals the name. An empty name skips the login.
func connect(user string) *clientv3.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	return must(clientv3.New(clientv3.Config{
		Endpoints: strings.Split(*endpoints, ","), TLS: &tls.Config{RootCAs: roots},
		Username: user, Password: user, DialTimeout: dialTimeout, Logger: zap.NewNop(),
	}))
}

// setup writes the keys to list, gives each user a prefix, and enables authentication.
func setup() {
	admin, ctx := connect(""), context.Background()
	for batch := range listBatches {
		fill(admin, fmt.Sprintf("heavy/list/%d/", batch), listBytes)
	}
	fill(admin, "light/", lightBytes)
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	for _, name := range []string{"root", "light", "heavy"} {
		must(admin.UserAdd(ctx, name, name))
		must(admin.RoleAdd(ctx, name))
		must(admin.RoleGrantPermission(ctx, name, name+"/", name+"0", readWrite))
		must(admin.UserGrantRole(ctx, name, name))
	}
	must(admin.AuthEnable(ctx))
}

// fill writes all keys under a prefix, in transactions of at most about 1 MB.
func fill(client *clientv3.Client, prefix string, size int) {
	value := strings.Repeat("v", size)
	var puts []clientv3.Op
	for number := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, number), value))
		if len(puts)*size >= 1_000_000 || number == keys-1 {
			must(client.Txn(context.Background()).Then(puts...).Commit())
			puts = nil
		}
	}
}

// run saturates the cluster with one operation and prints the result.
func run(op operation) {
	var result struct {
		Heavy outcome `json:"heavy"`
		Light outcome `json:"light"`
	}
	var clients []*clientv3.Client
	for range min(*callers, heavyClients) {
		clients = append(clients, connect("heavy"))
	}
	waitForLight := func() outcome { return outcome{} }
	if *withLight {
		waitForLight = startLight()
	}
	fmt.Println("START")
	result.Heavy = saturate(clients, *callers, duration(), op)
	result.Light = waitForLight()
	fmt.Printf("RESULT %s\n", must(json.Marshal(result)))
}

// startLight runs the light client in a child process, so that it does not queue behind the heavy
// callers in this one. It returns after the child has logged in.
func startLight() (wait func() outcome) {
	child := exec.Command(must(os.Executable()),
		"-endpoints="+*endpoints, "-ca="+*caFile, fmt.Sprint("-seconds=", *seconds), "light")
	child.Stderr = os.Stderr
	output := bufio.NewScanner(must(child.StdoutPipe()))
	must(0, child.Start())
	output.Scan()
	return func() (light outcome) {
		output.Scan()
		must(0, child.Wait())
		must(0, json.Unmarshal(output.Bytes(), &light))
		return light
	}
}
