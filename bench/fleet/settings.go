package main

import (
	"encoding/json/v2"
	"log"
	"reflect"
)

// clientSettings are the constants of the Python client. bench/fleet_client.py has their sources.
type clientSettings struct {
	TTL float64 `json:"ttl"` // Of both the registration and the report.

	TimeoutSeconds      float64   `json:"timeout_seconds"`
	ConnectSeconds      float64   `json:"connect_seconds"`
	RoundPausesSeconds  []float64 `json:"round_pauses_seconds"`
	BackoffMax          float64   `json:"backoff_max"`
	LeavingShare        float64   `json:"leaving_share"`
	FirstMembersSeconds float64   `json:"first_members_seconds"`
	MembersSeconds      float64   `json:"members_seconds"`
	UnchangedSeconds    float64   `json:"unchanged_seconds"`
	MemberListSeconds   float64   `json:"member_list_seconds"`

	// IsCurrent is false for release 0.14.0, which closes a connection after any timeout, keeps
	// spare ones, and registers in the foreground. It ignores the rest of this group.
	IsCurrent          bool    `json:"is_current"`
	LateTimeoutSeconds float64 `json:"late_timeout_seconds"`
	SharingSeconds     float64 `json:"sharing_seconds"`
	RejectedSeconds    float64 `json:"rejected_seconds"`
	SharingRequestsMax int     `json:"sharing_requests_max"`
	PromptSeconds      float64 `json:"prompt_seconds"`
	SpareSeconds       float64 `json:"spare_seconds"`

	PollWaitSeconds  float64 `json:"poll_wait_seconds"`
	PollSlackSeconds float64 `json:"poll_slack_seconds"`
	RereadSeconds    float64 `json:"reread_seconds"`
	ReadPauseSeconds float64 `json:"read_pause_seconds"`

	RenewalsPerTTL       float64 `json:"renewals_per_ttl"`
	Reserve              float64 `json:"reserve"`
	RenewalPauseSeconds  float64 `json:"renewal_pause_seconds"`
	ReportWait           float64 `json:"report_wait"`
	OverloadedReportWait float64 `json:"overloaded_report_wait"`
	RestoreSeconds       float64 `json:"restore_seconds"`
	HealthPollSeconds    float64 `json:"health_poll_seconds"`
	HealthRenewalSeconds float64 `json:"health_renewal_seconds"`

	MaxDown            string  `json:"max_down"`
	HoldSeconds        float64 `json:"hold_seconds"`
	OutageSeconds      float64 `json:"outage_seconds"`
	TurnPollSecondsMin float64 `json:"turn_poll_seconds_min"`
	TurnPollSecondsMax float64 `json:"turn_poll_seconds_max"`
	TurnPollLatencies  float64 `json:"turn_poll_latencies"`

	UptimeSeconds    float64 `json:"uptime_seconds"`
	RegisterSeconds  float64 `json:"register_seconds"`
	DrainSeconds     float64 `json:"drain_seconds"`
	DrainPollSeconds float64 `json:"drain_poll_seconds"`
	DrainReadSeconds float64 `json:"drain_read_seconds"`
}

// parseSettings exits if a setting is missing, so that none is silently zero.
func parseSettings(data []byte) (settings clientSettings) {
	if err := json.Unmarshal(data, &settings, json.RejectUnknownMembers(true)); err != nil {
		log.Fatal("invalid -client: ", err)
	}
	var given object
	decode(data, &given)
	for field := range reflect.TypeFor[clientSettings]().Fields() {
		if name := field.Tag.Get("json"); given[name] == nil {
			log.Fatal("-client lacks ", name)
		}
	}
	return settings
}
