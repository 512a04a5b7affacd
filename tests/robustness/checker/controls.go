package main

import (
	"context"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
)

// serializableReads records reads of one member's local state as if they were linearizable.
func serializableReads(endpoint string, ids identity.Provider, base time.Time, finish <-chan struct{}) report.ClientReport {
	c := must(clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()}))
	history := model.NewAppendableHistory(ids)
	for {
		select {
		case <-finish:
			return report.ClientReport{ClientID: ids.NewClientID(), KeyValue: history.Operations()}
		case <-time.After(100 * time.Millisecond):
		}
		short, cancel := context.WithTimeout(ctx, traffic.RequestTimeout)
		call := time.Since(base)
		res, err := c.Get(short, "key0", clientv3.WithSerializable())
		history.AppendRange("key0", "", 0, 0, false, call, time.Since(base), res, err)
		cancel()
	}
}

// dropWatchResponse removes events from the middle of one watch.
func dropWatchResponse(reports []report.ClientReport) {
	isEmpty := func(r model.WatchResponse) bool { return len(r.Events) == 0 }
	for _, r := range reports {
		for i, watch := range r.Watch {
			for j := 1; j+1 < len(watch.Responses); j++ {
				if !slices.ContainsFunc(watch.Responses[j-1:j+2], isEmpty) {
					r.Watch[i].Responses = slices.Delete(watch.Responses, j, j+1)
					return
				}
			}
		}
	}
}

// changePastRead changes one value that was read at a past revision.
func changePastRead(reports []report.ClientReport) {
	for _, r := range reports {
		for _, op := range r.KeyValue {
			req, res := request(op), response(op)
			hasValue := res.Range != nil && len(res.Range.KVs) > 0
			if hasValue && req.Range.Revision != 0 && req.Range.Revision < res.Revision {
				res.Range.KVs[0].Value.Value = "planted"
				return
			}
		}
	}
}
