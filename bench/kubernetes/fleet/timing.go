package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
)

// punctualWait is the longest wait for a response that never costs a punctual client its lease.
// etcd's client gives up 6 s after it begins to renew, and later one TTL after the last response.
const punctualWait = 5 * time.Second

// timing distinguishes a late generator from a late node. The generator shares the cores, and its
// goroutines can wait for seconds, so a node's time is measured at the socket.
type timing struct {
	mutex sync.Mutex
	// When the lease was granted, or a renewal was last sent.
	sentAt time.Time
	// Whether a renewal has yet to be written to the socket.
	isUnwritten bool
	// When the oldest renewal without a response was written, or zero.
	writtenAt time.Time
	socket    *net.TCPConn
	// The longest time without a renewal, and the longest wait for a node: for this lease, and for any.
	gap, longestGap   time.Duration
	wait, longestWait time.Duration
	// Whether a node reported that the lease has expired.
	hasExpired bool
}

func (t *timing) onGrant() {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.sentAt, t.gap, t.wait, t.hasExpired = time.Now(), 0, 0, false
}

// onLoss returns whether the generator caused the loss of the lease, and whether it expired.
func (t *timing) onLoss(ttl time.Duration) (isLate, hasExpired bool) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.noteGap()
	t.noteWait()
	return t.gap >= ttl || !t.hasExpired && t.wait < punctualWait, t.hasExpired
}

func (t *timing) longest() (gap, wait time.Duration) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.longestGap, t.longestWait
}

func (t *timing) noteGap() {
	t.gap = max(t.gap, time.Since(t.sentAt))
	t.longestGap = max(t.longestGap, t.gap)
}

// noteWait records the time from a renewal's write until the kernel last received data, or until now.
func (t *timing) noteWait() {
	if t.writtenAt.IsZero() {
		return
	}
	wait := time.Since(t.writtenAt)
	if wait > time.Second {
		if silence, ok := sinceLastData(t.socket); ok && silence < wait {
			wait -= silence
		}
	}
	t.wait = max(t.wait, wait)
	t.longestWait = max(t.longestWait, wait)
}

func sinceLastData(socket *net.TCPConn) (silence time.Duration, ok bool) {
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				silence, ok = time.Duration(info.Last_data_recv)*time.Millisecond, true
			}
		})
	}
	return silence, ok
}

type timedConn struct {
	net.Conn
	timing *timing
}

func (c timedConn) Write(data []byte) (int, error) {
	size, err := c.Conn.Write(data)
	t := c.timing
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if t.isUnwritten && t.writtenAt.IsZero() {
		t.writtenAt, t.socket = time.Now(), c.Conn.(*net.TCPConn)
	}
	t.isUnwritten = false
	return size, err
}

type timedStream struct {
	grpc.ClientStream
	timing *timing
}

func (s timedStream) SendMsg(message any) error {
	t := s.timing
	t.mutex.Lock()
	t.noteGap()
	t.sentAt, t.isUnwritten = time.Now(), true
	t.mutex.Unlock()
	return s.ClientStream.SendMsg(message)
}

func (s timedStream) RecvMsg(message any) error {
	err := s.ClientStream.RecvMsg(message)
	t := s.timing
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.noteWait()
	t.writtenAt, t.isUnwritten = time.Time{}, false
	if response, ok := message.(interface{ GetTTL() int64 }); ok && err == nil && response.GetTTL() <= 0 {
		t.hasExpired = true
	}
	return err
}

func (t *timing) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err == nil && strings.HasSuffix(method, "/LeaseKeepAlive") {
		stream = timedStream{stream, t}
	}
	return stream, err
}
