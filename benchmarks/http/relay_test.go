package main

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRelayForwardsAndCountsRequests(t *testing.T) {
	payload := bytes.Repeat([]byte("GET / HTTP/1.1\r\n\r\n"), 20_000)
	header := binary.LittleEndian.AppendUint64(make([]byte, 112), uint64(len(payload)))
	for name, c := range map[string]struct {
		skip    skipRequest
		request string
	}{
		"HTTP":      {skipHTTPRequest, "PUT /a HTTP/1.1\r\nHost: b\r\nContent-Length: 360000\r\n\r\n" + string(payload)},
		"Elliptics": {skipEllipticsRequest, string(header) + string(payload)},
	} {
		t.Run(name, func(t *testing.T) {
			target, err := net.Listen("tcp4", "127.0.0.1:0")
			require.NoError(t, err)
			defer target.Close()
			r, err := startRelay(target.Addr().String(), c.skip, 0)
			require.NoError(t, err)
			defer r.listener.Close()

			sent := strings.Repeat(c.request, 3)
			client, err := net.Dial("tcp4", r.listener.Addr().String())
			require.NoError(t, err)
			go func() {
				defer client.Close()
				_, _ = io.WriteString(client, sent)
			}()
			server, err := target.Accept()
			require.NoError(t, err)
			defer server.Close()
			received, err := io.ReadAll(server)
			require.NoError(t, err)
			require.True(t, sent == string(received), "the relay has changed the requests")
			require.EqualValues(t, 3, r.requests.Load())
		})
	}
}

func TestRelayDelaysAnswersWithoutSlowingThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, clientSide := net.Pipe()
		server, serverSide := net.Pipe()
		go func() {
			defer clientSide.Close()
			(&relay{delay: time.Second}).answer(clientSide, serverSide)
		}()
		began := time.Now()
		for range 3 {
			_, err := io.WriteString(server, "answer ")
			require.NoError(t, err)
		}
		require.NoError(t, server.Close())
		received, err := io.ReadAll(client)
		require.NoError(t, err)
		require.Equal(t, "answer answer answer ", string(received))
		require.Equal(t, time.Second, time.Since(began), "on the simulated clock")
	})
}
