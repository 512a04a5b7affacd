package main

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const createTime = 60 * time.Second

var (
	valueMark   = []byte(`"value":"`)
	createdMark = []byte(`"created":true`)
	endMarks    = [][]byte{[]byte(`"canceled":true`), []byte(`"error":`)}
)

// encodedNumber is the base64 length of "put-00000000", which starts each value.
const encodedNumber = 16

// partialBytes exceeds the size of any non-event response, so those can be inspected whole.
const partialBytes = 1_024

// watchRun holds the watchers of one prefix and the puts under it.
type watchRun struct {
	watchers []*watcher
	created  int
	ended    int // Streams that the server closed or canceled.
	rejected error

	sentAt       []time.Duration // Indexed by put number.
	acknowledged []bool
	events       int // Without duplicates.
	duplicates   int
	strange      int // Values that match no put.
	lastEvent    time.Duration
	delay        histogram
}

// watcher is one watch stream on its own connection.
type watcher struct {
	run      *watchRun
	head     []byte // The response head, while it is incomplete.
	headSeen bool
	chunks   chunks
	partial  []byte // An incomplete line that continues in the next payload.
	created  bool
	ended    bool
	seen     []uint64 // One bit per put.
}

func newWatchRun(loop *loop, load options) (*watchRun, error) {
	puts := load.rate * load.seconds
	run := &watchRun{sentAt: make([]time.Duration, puts), acknowledged: make([]bool, puts)}
	request := watchRequest(load.address)
	addresses := []string{load.address}
	if load.watched != "" {
		addresses = strings.Split(load.watched, ",")
	}
	for len(run.watchers) < load.watchers {
		one := &watcher{run: run, seen: make([]uint64, (puts+63)/64)}
		fd, err := loop.open(addresses[len(run.watchers)%len(addresses)], one)
		if err != nil {
			return nil, err
		}
		if _, err := syscall.Write(fd, request); err != nil {
			return nil, fmt.Errorf("watch: %w", err)
		}
		run.watchers = append(run.watchers, one)
	}
	return run, run.waitCreated(loop)
}

// waitCreated waits until the server has confirmed each watcher.
func (w *watchRun) waitCreated(loop *loop) error {
	deadline := now() + createTime
	for w.created < len(w.watchers) {
		if err := loop.poll(deadline - now()); err != nil {
			return err
		}
		if w.rejected != nil {
			return w.rejected
		}
		if w.ended > 0 || now() >= deadline {
			return fmt.Errorf("%d of %d watchers were created, %d ended",
				w.created, len(w.watchers), w.ended)
		}
	}
	return nil
}

func (w *watcher) broken(error) { w.end() }

func (w *watcher) received(data []byte, at time.Duration) {
	if !w.headSeen {
		w.head = append(w.head, data...)
		got, err := parseHead(w.head)
		if err == nil && got.size == 0 {
			return
		}
		if err == nil && (got.status != 200 || !got.chunked) {
			err = fmt.Errorf("unexpected watch response %q", w.head)
		}
		if err != nil {
			w.run.rejected = err
			return
		}
		w.headSeen, data, w.head = true, w.head[got.size:], nil
	}
	if err := w.payloads(data, at); err != nil {
		w.run.rejected = err
	}
}

// payloads decodes the chunks and scans their contents.
func (w *watcher) payloads(data []byte, at time.Duration) error {
	for {
		payload, rest, err := w.chunks.next(data)
		if err != nil || len(payload) == 0 {
			if w.chunks.ended() {
				w.end()
			}
			return err
		}
		w.scan(payload, at)
		data = rest
	}
}

// scan finds event values by their JSON field name, because parsing the JSON would cost more than
// producing it. A value may be split anywhere across reads and chunks.
func (w *watcher) scan(payload []byte, at time.Duration) {
	text := payload
	if len(w.partial) > 0 {
		w.partial = append(w.partial, payload...)
		text = w.partial
	}
	got := false
	for {
		mark := bytes.Index(text, valueMark)
		first := mark + len(valueMark)
		if mark < 0 || len(text) < first+encodedNumber {
			break
		}
		got = true
		w.run.deliver(w, text[first:first+encodedNumber], at)
		text = text[first+encodedNumber:]
	}
	if !got {
		w.news(text)
	}
	w.keep(text)
}

// keep saves an incomplete line for the next payload; for a long line, only a possible value prefix.
func (w *watcher) keep(text []byte) {
	if len(text) == 0 || text[len(text)-1] == '\n' {
		w.partial = w.partial[:0]
		return
	}
	if len(text) > partialBytes {
		first := bytes.Index(text, valueMark)
		if first < 0 {
			first = len(text) - len(valueMark) + 1
		}
		text = text[first:]
	}
	// The source may overlap the buffer, in which case the bytes move to the front.
	w.partial = append(w.partial[:0], text...)
}

// news handles responses that are not events.
func (w *watcher) news(text []byte) {
	if !w.created && bytes.Contains(text, createdMark) {
		w.created = true
		w.run.created++
	}
	for _, mark := range endMarks {
		if bytes.Contains(text, mark) {
			w.end()
		}
	}
}

// end counts a closed watcher once.
func (w *watcher) end() {
	if !w.ended {
		w.ended = true
		w.run.ended++
	}
}

// deliver counts one event.
func (w *watchRun) deliver(to *watcher, encoded []byte, at time.Duration) {
	number, err := decodeNumber(encoded)
	if err != nil || number >= len(w.sentAt) || w.sentAt[number] == 0 {
		w.strange++
		return
	}
	word, bit := number/64, uint64(1)<<(number%64)
	if to.seen[word]&bit != 0 {
		w.duplicates++
		return
	}
	to.seen[word] |= bit
	w.events++
	w.lastEvent = at
	w.delay.add(at - w.sentAt[number])
}

var errNoNumber = errors.New("value matches no put")

func decodeNumber(encoded []byte) (int, error) {
	var text [encodedNumber]byte
	count, err := base64.StdEncoding.Decode(text[:], encoded)
	if err != nil || !bytes.HasPrefix(text[:count], []byte("put-")) {
		return 0, errNoNumber
	}
	number, err := strconv.Atoi(string(text[4:count]))
	if err != nil || number < 0 {
		return 0, errNoNumber
	}
	return number, nil
}

// missing counts events of acknowledged puts that a watcher has not seen.
func (w *watchRun) missing() int {
	count := 0
	for number, acknowledged := range w.acknowledged {
		if !acknowledged {
			continue
		}
		for _, one := range w.watchers {
			if one.seen[number/64]&(1<<(number%64)) == 0 {
				count++
			}
		}
	}
	return count
}

// watchResult is the output of the `watch` mode.
type watchResult struct {
	Puts       outcome `json:"puts"`
	Watchers   int     `json:"watchers"`
	Events     int     `json:"events"`
	Missing    int     `json:"missing"`
	Duplicates int     `json:"duplicates"`
	Strange    int     `json:"strange"`
	Ended      int     `json:"ended"`
	ElapsedUs  int64   `json:"elapsed_us"`
	Delay      latency `json:"delay"`
	OwnCPUUs   int64   `json:"own_cpu_us"`
}

// runWatch puts at a fixed rate under a watched prefix.
func runWatch(loop *loop, load options) (any, error) {
	run, err := newWatchRun(loop, load)
	if err != nil {
		return nil, err
	}
	puts, err := newOpenLoop(loop, load, watchedPutRequest(load.address))
	if err != nil {
		return nil, err
	}
	puts.sending = func(number int, at time.Duration) { run.sentAt[number] = at }
	puts.done = func(number int) { run.acknowledged[number] = true }
	cpu := announceStart()
	puts.start = now()
	for at := now(); !run.over(puts, at); at = now() {
		if err := loop.poll(puts.step(at)); err != nil {
			return nil, err
		}
		if puts.calls.failed != nil || run.rejected != nil {
			return nil, firstOf(puts.calls.failed, run.rejected)
		}
	}
	puts.end()
	return run.result(puts, cpu), nil
}

func firstOf(errs ...error) error {
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// over reports whether all events have arrived or the grace time has expired.
func (w *watchRun) over(puts *openLoop, at time.Duration) bool {
	if !puts.over(at) {
		return false
	}
	// A put whose connection broke has an unknown outcome, so its events may still arrive.
	wanted := (puts.Sent - puts.Rejected) * len(w.watchers)
	return w.events >= wanted || at > puts.due(puts.Due)+graceTime
}

func (w *watchRun) result(puts *openLoop, cpu int64) watchResult {
	elapsed := puts.due(puts.Due) - puts.start
	if took := w.lastEvent - puts.start; took > elapsed {
		elapsed = took
	}
	return watchResult{
		Puts:       puts.outcome,
		Watchers:   len(w.watchers),
		Events:     w.events,
		Missing:    w.missing(),
		Duplicates: w.duplicates,
		Strange:    w.strange,
		Ended:      w.ended,
		ElapsedUs:  elapsed.Microseconds(),
		Delay:      w.delay.report(),
		OwnCPUUs:   ownCPU() - cpu,
	}
}
