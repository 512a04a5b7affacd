package main

import "math/rand/v2"

const (
	turnWanted  = "wanted"
	turnWaiting = "waiting"
	turnDown    = "down"
)

// reportSender sends an instance's heartbeats and asks for its turns, like config_reporter.py and
// turns.py.
type reportSender struct {
	*instance
	report       reportRequest // The fields that outlast one request.
	wakeup       signal
	isOverloaded bool // As in the last response.

	turn        string
	granted     signal
	mustRelease bool // Whether the cluster may still know the previous turn.
	outageRound int
	requestedAt float64
	heardAt     float64
}

func newReportSender(i *instance, identity reporter) *reportSender {
	report := reportRequest{
		Reporter:       identity,
		TTL:            client.TTL,
		Reload:         "restart",
		HoldSeconds:    client.HoldSeconds,
		MaxDown:        client.MaxDown,
		Program:        i.service,
		PendingService: i.name(),
	}
	return &reportSender{instance: i, report: report, wakeup: newSignal(), granted: newSignal()}
}

func (s *reportSender) setTurn(turn string) {
	if s.turn != turn {
		s.turn = turn
		s.wakeup.set()
	}
}

// applied reports that the program runs with a revision, and ends its turn.
func (s *reportSender) applied(revision int64) {
	s.report.Revision, s.report.Service, s.report.PendingService = revision, s.name(), ""
	s.mustRelease = true
	s.setTurn("")
}

// awaitTurn waits for a turn or, during an outage, for the instance's round.
func (s *reportSender) awaitTurn() {
	s.requestedAt, s.heardAt = now(), now()
	s.setTurn(turnWanted)
	for s.turn != turnDown {
		left := s.heardAt + client.OutageSeconds + float64(max(s.outageRound, 1))*client.HoldSeconds - now()
		if left <= 0 {
			return
		}
		s.wait(s.granted, left)
	}
}

func (s *reportSender) run() {
	for {
		s.wakeup.clear()
		s.wait(s.wakeup, s.send())
	}
}

// send sends the report, and returns the seconds until the next one.
func (s *reportSender) send() float64 {
	interval, sent := client.TTL/client.RenewalsPerTTL, now()
	request, registration := s.report, s.registration
	if !s.mustRelease {
		request.Turn = s.turn
	}
	if registration != nil {
		request.Renewal = registration.renewal()
	}
	var reply reportResponse
	switch result := s.invoke(background, reportPath, request, &reply, s.timeoutSeconds()); {
	case result.isTransient():
		return min(s.jitter(client.RenewalPauseSeconds, never), interval)
	case result != none:
		// The real client would now renew each part separately, and watch its key.
		record("rejected reports")
		return interval
	}
	s.noteSameMembers()
	if client.IsCurrent {
		s.trim()
	}
	s.isOverloaded = reply.Renewal != nil && reply.Renewal.Overloaded
	if request.Renewal != nil && reply.Renewal != nil {
		registration.onRenewal(sent, *request.Renewal, *reply.Renewal)
		if reply.Renewal.TTL > 0 {
			interval -= min(now()-sent, interval/2)
		}
	}
	return min(s.acceptTurn(request, reply, sent), interval)
}

// timeoutSeconds returns the time limit of a report, which grows while the members are busy.
func (s *reportSender) timeoutSeconds() float64 {
	if s.isOverloaded {
		return client.TTL / 2 * max(s.slowness, 2)
	}
	return client.TTL / 2 * s.slowness
}

// acceptTurn processes a response, and returns the most seconds until the next report.
func (s *reportSender) acceptTurn(request reportRequest, reply reportResponse, sent float64) float64 {
	s.outageRound, s.heardAt = reply.OutageRound, now()
	switch {
	case request.Turn == "":
		if s.mustRelease = false; s.turn != "" {
			return 0
		}
		return never
	case s.mustRelease:
		return 0
	case reply.Turn != turnWaiting:
		s.turn = turnDown
		s.granted.set()
		return never
	}
	record("waiting responses")
	seconds := min(max((now()-s.requestedAt)/4, client.TurnPollSecondsMin), client.TurnPollSecondsMax)
	seconds = max(seconds, client.TurnPollLatencies*(now()-sent), float64(reply.PauseMs)/1000)
	return seconds * (0.5 + rand.Float64()/2)
}
