package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"
)

const timeout = 30 * time.Second

// A caller sends requests with its own headers on its own connection, and returns their statuses.
type caller interface {
	get(path, trace string) (int, error)
}

func newCaller(protocol, address string, headers map[string]string) caller {
	// The proxies run on loopback, with throwaway certificates.
	config := &tls.Config{InsecureSkipVerify: true}
	fields := http.Header{}
	for name, value := range headers {
		fields.Set(name, value)
	}
	if protocol == "h2" {
		transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true, ResponseHeaderTimeout: timeout}
		return &http2Caller{transport, address, fields}
	}
	if protocol == "http" {
		config = nil
	}
	lines := bytes.NewBufferString("Host: " + address + "\r\n")
	fields.Write(lines)
	return &http1Caller{address: address, config: config, lines: lines.String()}
}

type http2Caller struct {
	transport *http.Transport
	address   string
	fields    http.Header
}

func (c *http2Caller) get(path, trace string) (int, error) {
	request, err := http.NewRequest("GET", "https://"+c.address+path, nil)
	if err != nil {
		return 0, err
	}
	request.Header = c.fields.Clone()
	request.Header.Set("Traceparent", trace)
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.ProtoMajor != 2 {
		return 0, errors.New("the proxy did not negotiate HTTP/2")
	}
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

// http1Caller avoids net/http, whose CPU use would limit the rates of the fastest proxies.
type http1Caller struct {
	address, lines string
	config         *tls.Config
	connection     net.Conn
	reader         *bufio.Reader
}

func (c *http1Caller) get(path, trace string) (status int, err error) {
	if c.connection == nil {
		if c.connection, err = net.DialTimeout("tcp", c.address, timeout); err != nil {
			return 0, err
		}
		if c.config != nil {
			c.connection = tls.Client(c.connection, c.config)
		}
		c.reader = bufio.NewReaderSize(c.connection, 16<<10)
	}
	c.connection.SetDeadline(time.Now().Add(timeout))
	_, err = fmt.Fprintf(c.connection, "GET %s HTTP/1.1\r\n%straceparent: %s\r\n\r\n", path, c.lines, trace)
	isClosing := false
	if err == nil {
		status, isClosing, err = readResponse(c.reader)
	}
	if err != nil || isClosing {
		c.connection.Close()
		c.connection = nil
	}
	return status, err
}

// readResponse skips a response, which must have a Content-Length.
func readResponse(reader *bufio.Reader) (status int, isClosing bool, err error) {
	length := -1
	for err == nil {
		var line []byte
		if line, err = reader.ReadSlice('\n'); err != nil {
			break
		}
		name, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" "))
		switch {
		case status == 0:
			code, _, _ := bytes.Cut(value, []byte(" "))
			status, err = strconv.Atoi(string(code))
		case bytes.EqualFold(name, []byte("content-length:")):
			length, err = strconv.Atoi(string(value))
		case bytes.EqualFold(name, []byte("connection:")):
			isClosing = string(value) == "close"
		case len(name) == 0:
			_, err = reader.Discard(length)
			return status, isClosing, err
		}
	}
	return 0, true, err
}
