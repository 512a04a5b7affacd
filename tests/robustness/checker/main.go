// Command checker runs etcd's robustness tests against any cluster.
//
// With endpoints as arguments, it records a history until standard input closes. Without, it
// validates that history and prints the verdicts as JSON.
//
// The traffic, the recording clients, the model and the validation are etcd's, imported unchanged.
// etcd reads the persisted requests from its own log files; derive.go rebuilds them from the history.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

var (
	profiles = map[string]traffic.Traffic{
		"etcd":             traffic.EtcdPutDeleteLease,
		"etcd-put":         traffic.EtcdPut,
		"etcd-delete":      traffic.EtcdDelete,
		"kubernetes":       traffic.Kubernetes,
		"kubernetes-churn": traffic.KubernetesCreateDelete,
	}
	profile   = flag.String("profile", "etcd", "the traffic to send")
	control   = flag.String("control", "", "a violation to plant: serializable, event or past")
	directory = flag.String("directory", ".", "the directory of the history")
	logger, _ = zap.NewProduction(zap.AddStacktrace(zap.FatalLevel))
	ctx       = context.Background()
	counts    = map[string]int{}
)

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		logger.Error("No verdict", zap.Error(err))
		os.Exit(2)
	}
}

func save(name string, reports []report.ClientReport) {
	saved := must(report.NewTestReport(zap.NewNop(), filepath.Join(*directory, name), nil, nil))
	saved.SetClientReports(reports)
	check(saved.SaveEtcdData())
}

func load(name string) []report.ClientReport {
	return must(report.LoadClientReports(filepath.Join(*directory, name)))
}

// count tallies the traffic, because an empty history is valid too.
func count(reports []report.ClientReport) {
	for _, r := range reports {
		for _, op := range r.KeyValue {
			switch req, res := request(op), response(op); {
			case res.Error != "" && req.IsRead():
				counts["failed_reads"]++
				continue
			case res.Error != "":
				counts["unknown"]++
				continue
			case req.Type == model.Range && req.Range.Revision != 0:
				counts["past_reads"]++
			case req.IsRead():
				counts["reads"]++
			case res.Compact != nil:
				counts["compactions"]++
			case req.Type != model.Compact:
				counts["writes"]++
			}
			counts["ops"]++
		}
		counts["watches"] += len(r.Watch)
		counts["events"] += r.WatchEventCount()
		for _, w := range r.Watch {
			for _, res := range w.Responses {
				if res.IsProgressNotify {
					counts["progress"]++
				}
			}
		}
	}
}

func printVerdicts(workload traffic.Traffic) {
	reports := load("history")
	switch *control {
	case "serializable":
		reports = append(reports, load("serializable")...)
	case "event":
		dropWatchResponse(reports)
	case "past":
		changePastRead(reports)
	}
	count(reports)

	// Without persisted requests, etcd checks only linearizability, and the other verdicts are empty.
	persisted, derived := derive(reports)
	config := validate.Config{ExpectRevisionUnique: workload.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, 2*time.Minute)
	verdicts := map[string]any{
		"derived":      derived,
		"assumptions":  result.Assumptions.Status,
		"linearizable": result.Linearization.Status,
		"watch":        result.Watch.Status,
		"serializable": result.Serializable.Status,
	}
	output := map[string]any{"verdicts": verdicts, "counts": counts, "error": fmt.Sprint(result.Error())}
	fmt.Printf("\n%s\n", must(json.Marshal(output)))
}

func main() {
	flag.Parse()
	// With etcd's 200 ms, most calls on a busy machine would have an unknown outcome.
	traffic.RequestTimeout, traffic.WatchTimeout = time.Second, 2*time.Second
	workload, isKnown := profiles[*profile]
	switch {
	case !isKnown:
		check(fmt.Errorf("unknown profile %q", *profile))
	case flag.NArg() > 0:
		record(workload, flag.Args())
	default:
		printVerdicts(workload)
	}
}
