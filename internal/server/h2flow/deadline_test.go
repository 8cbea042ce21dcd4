package h2flow

import (
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestClientWithoutAPrefaceIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()
		require.NoError(t, client.SetReadDeadline(time.Now().Add(2*prefaceTimeout)))
		go serveConn(t.Context(), innerServer(new(http.Server), nil, smallFrame), newPrefaceConn(server, new(budget)))
		_, err := io.ReadAll(client)
		require.NoError(t, err)
	})
}

func TestPrefaceEndsItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		c := newPrefaceConn(server, new(budget))
		defer c.Close()
		require.NoError(t, c.SetReadDeadline(time.Now().Add(prefaceTimeout)))
		go func() { _, _ = io.WriteString(client, clientPreface) }()
		time.AfterFunc(2*prefaceTimeout, func() { client.Close() })
		_, err := io.ReadAll(c)
		require.NoError(t, err)
	})
}
