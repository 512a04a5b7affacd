package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
)

// bindAddressNoPort is Linux's IP_BIND_ADDRESS_NO_PORT. Without it, each connection reserves an
// ephemeral port, and a large fleet leaves none for other programs.
const bindAddressNoPort = 24

// connection is an HTTP/1.1 connection. Its methods block.
type connection struct {
	net.Conn
	socket *net.TCPConn
	reader *bufio.Reader
	host   string
	usedAt float64 // When it last entered the pool.
}

type response struct {
	status int
	body   []byte
	isKept bool
}

func shareEphemeralPorts(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, bindAddressNoPort, 1)
	})
	return errors.Join(controlErr, err)
}

// connect opens a connection within some seconds, plus more for the TLS handshake.
func connect(ctx context.Context, source net.IP, host string, seconds, handshakeSeconds float64) (*connection, failure) {
	c, err := open(ctx, source, host, now()+seconds, handshakeSeconds)
	switch {
	case err == nil:
		record("connections")
		record("open connections")
		return c, none
	case ctx.Err() != nil:
		record("canceled dials")
		return nil, canceled
	case os.IsTimeout(err):
		record("connect timeouts")
		return nil, connectTimeout
	}
	record("refused")
	return nil, refused
}

func open(ctx context.Context, source net.IP, host string, until, handshakeSeconds float64) (*connection, error) {
	dialer := net.Dialer{
		LocalAddr: &net.TCPAddr{IP: source},
		Deadline:  moment(until),
		KeepAlive: -1,
		Control:   shareEphemeralPorts,
	}
	socket, err := dialer.DialContext(ctx, "tcp4", host)
	if err != nil {
		return nil, err
	}
	stream := socket
	if tlsConfig != nil {
		secure := tls.Client(socket, tlsConfig)
		socket.SetDeadline(moment(until + handshakeSeconds))
		if err := secure.HandshakeContext(ctx); err != nil {
			socket.Close()
			return nil, err
		}
		stream = secure
	}
	return &connection{Conn: stream, socket: socket.(*net.TCPConn), reader: bufio.NewReaderSize(stream, 1024), host: host}, nil
}

// close sends no TLS alert, like the Python client.
func (c *connection) close() {
	c.socket.Close()
	counters.add("open connections", -1)
}

// isIdle returns whether the connection can be reused, because the member has not closed it.
func (c *connection) isIdle() bool {
	raw, err := c.socket.SyscallConn()
	if err != nil {
		return false
	}
	raw.Control(func(fd uintptr) {
		_, _, err = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	})
	if err == syscall.EAGAIN {
		return true
	}
	// An unused connection has session tickets to read.
	const readSeconds = 0.02
	c.SetDeadline(moment(now() + readSeconds))
	_, err = c.reader.Peek(1)
	return os.IsTimeout(err)
}

// exchange sends a request, and reads its response. After a timeout, receive may be called again.
func (c *connection) exchange(path string, body []byte, token string, until float64) (response, failure) {
	record("requests")
	record(path)
	request := fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n", path, c.host, len(body))
	request = append(request, "Content-Type: application/json\r\n"...)
	if token != "" {
		request = fmt.Appendf(request, "Authorization: %s\r\n", token)
	}
	c.SetDeadline(moment(now() + client.TimeoutSeconds))
	if _, err := c.Write(fmt.Appendf(request, "\r\n%s", body)); err != nil {
		return response{}, disconnected
	}
	return c.receive(until)
}

func (c *connection) receive(until float64) (response, failure) {
	c.SetDeadline(moment(until))
	if _, err := c.reader.Peek(1); os.IsTimeout(err) {
		record("response timeouts")
		return response{}, responseTimeout
	}
	head, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return response{}, disconnected
	}
	body, err := io.ReadAll(head.Body)
	if err != nil {
		return response{}, disconnected
	}
	return response{head.StatusCode, body, !head.Close}, none
}
