package main

import (
	"encoding/json/v2"
	"log"
)

// The calls, with only the fields that instances use. Byte slices are base64 in JSON.
const (
	viewPath       = "/v3/config/view"
	reportPath     = "/v3/config/report"
	policiesPath   = "/v3/policy/list"
	memberListPath = "/v3/cluster/member/list"
	rangePath      = "/v3/kv/range"
	putPath        = "/v3/kv/put"
	txnPath        = "/v3/kv/txn"
	historyPath    = "/v3/kv/history"
	grantPath      = "/v3/lease/grant"
	keepAlivePath  = "/v3/lease/keepalive"
	revokePath     = "/v3/lease/revoke"
	healthPath     = "/v3/discovery/health"
	drainPath      = "/v3/discovery/drain"
)

// object is a request that is too rare to need a type.
type object map[string]any

type reporter struct {
	Prefixes [][]byte `json:"prefixes"`
	Name     string   `json:"name"`
	Session  string   `json:"session"`
	Format   string   `json:"format"`
}

type viewRequest struct {
	Reporter reporter `json:"reporter"`
	Revision int64    `json:"revision,omitzero"`
	Digest   string   `json:"digest,omitzero"`
	WaitMs   int      `json:"wait_ms,omitzero"`
}

type viewResponse struct {
	Revision int64  `json:"revision,string"`
	Digest   string `json:"digest"`
	Layers   []struct {
		Items []struct {
			Key   []byte `json:"key"`
			Value []byte `json:"value"`
		} `json:"items"`
	} `json:"layers"`
}

type renewal struct {
	Key    []byte `json:"key"`
	Lease  int64  `json:"lease"`
	Health string `json:"health,omitzero"`
}

type renewalResult struct {
	TTL         int   `json:"ttl,string"`
	ModRevision int64 `json:"mod_revision,string"`
	HasHealth   bool  `json:"has_health"`
	Overloaded  bool  `json:"overloaded"`
}

type reportRequest struct {
	Reporter       reporter `json:"reporter"`
	Revision       int64    `json:"revision,omitzero"`
	TTL            float64  `json:"ttl"`
	Reload         string   `json:"reload"`
	Turn           string   `json:"turn,omitzero"`
	HoldSeconds    float64  `json:"hold_seconds"`
	MaxDown        string   `json:"max_down"`
	Program        string   `json:"program"`
	Service        string   `json:"service,omitzero"`
	Renewal        *renewal `json:"renewal,omitzero"`
	PendingService string   `json:"pending_service,omitzero"`
}

type reportResponse struct {
	Turn        string         `json:"turn"`
	PauseMs     int            `json:"pause_ms,string"`
	OutageRound int            `json:"outage_round,string"`
	Renewal     *renewalResult `json:"renewal"`
}

type leaseResponse struct {
	ID  int64 `json:"ID,string"`
	TTL int   `json:"TTL,string"`
}

type keepAliveResponse struct {
	Result *leaseResponse `json:"result"`
}

// readResponse is the response to a range, or to a transaction with one.
type readResponse struct {
	Kvs []struct {
		ModRevision int64 `json:"mod_revision,string"`
	} `json:"kvs"`
	Responses []struct {
		Range readResponse `json:"response_range"`
	} `json:"responses"`
}

// modRevision returns the key's revision, or 0 if it is missing.
func (r readResponse) modRevision() int64 {
	switch {
	case len(r.Kvs) > 0:
		return r.Kvs[0].ModRevision
	case len(r.Responses) > 0:
		return r.Responses[0].Range.modRevision()
	}
	return 0
}

func encode(message any) []byte {
	data, err := json.Marshal(message)
	if err != nil {
		log.Fatal(err)
	}
	return data
}

func decode(data []byte, message any) {
	if err := json.Unmarshal(data, message); err != nil {
		log.Fatalf("invalid response %q: %v", data, err)
	}
}
