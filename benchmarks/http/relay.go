package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// relay forwards TCP connections to a storage server, counts the requests in them, and delays the
// answers.
type relay struct {
	listener net.Listener
	delay    time.Duration
	requests atomic.Int64
}

// skipRequest reads one request of a protocol.
type skipRequest func(*bufio.Reader) error

func skipHTTPRequest(r *bufio.Reader) error {
	request, err := http.ReadRequest(r)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, request.Body)
	return err
}

// skipEllipticsRequest reads a header, which ends with the size of the payload, and the payload.
func skipEllipticsRequest(r *bufio.Reader) error {
	var header [120]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return err
	}
	_, err := r.Discard(int(binary.LittleEndian.Uint64(header[112:])))
	return err
}

// startRelay starts a relay, which accepts connections until its listener is closed.
func startRelay(target string, skip skipRequest, delay time.Duration) (*relay, error) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &relay{listener: listener, delay: delay}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go r.forward(client, target, skip)
		}
	}()
	return r, nil
}

func (r *relay) forward(client net.Conn, target string, skip skipRequest) {
	defer client.Close()
	server, err := net.Dial("tcp4", target)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		defer client.Close()
		r.answer(client, server)
	}()
	sent := bufio.NewReaderSize(io.TeeReader(client, server), 256<<10)
	for skip(sent) == nil {
		r.requests.Add(1)
	}
}

// answer forwards the server's bytes. Like a distance, the delay does not lower their rate.
func (r *relay) answer(client, server net.Conn) {
	if r.delay == 0 {
		_, _ = io.Copy(client, server)
		return
	}
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, 256)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 256<<10)
		for {
			n, err := server.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- packet{bytes.Clone(buffer[:n]), time.Now().Add(r.delay)}
		}
	}()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		if _, err := client.Write(p.data); err != nil {
			_ = server.Close() // This ends the reads, and then this loop.
		}
	}
}
