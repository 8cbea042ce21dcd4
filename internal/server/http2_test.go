package server_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// runWithTLS starts a registry with TLS, and returns its address and a client's TLS configuration.
func runWithTLS(t *testing.T) (string, *tls.Config) {
	certFile, keyFile, pair := certificate(t)
	r := configFile{
		http:      "tls: {certificate: " + certFile + ", key: " + keyFile + "}",
		elliptics: oneGroup(t),
	}.start(t)
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	return r.Addr().String(), &tls.Config{RootCAs: roots}
}

func TestHTTP1IsPreferred(t *testing.T) {
	t.Parallel()
	address, conf := runWithTLS(t)
	for offersHTTP1, want := range map[bool]string{true: "HTTP/1.1", false: "HTTP/2.0"} {
		transport := &http.Transport{Protocols: new(http.Protocols), TLSClientConfig: conf.Clone()}
		transport.Protocols.SetHTTP1(offersHTTP1)
		transport.Protocols.SetHTTP2(true)
		blob := bytes.Repeat([]byte(want), 1<<18)
		url := "https://" + address + "/v2/app/blobs/uploads/?digest=" + digest.FromBytes(blob).String()
		resp := registrytest.New(t, "").Via(&http.Client{Transport: transport}).Expect(http.StatusCreated, "POST", url, blob)
		transport.CloseIdleConnections()
		require.Equal(t, want, resp.Proto)
	}
}

// grantedWindow opens an HTTP/2 session, and returns the connection's flow-control window in bytes.
// See RFC 9113, sections 3.4, 4.1, and 6.9.
func grantedWindow(t *testing.T, conn net.Conn) int {
	const (
		preface           = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
		emptySettings     = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		ping              = "\x00\x00\x08\x06\x00\x00\x00\x00\x00" + "12345678"
		framePing         = 6
		frameWindowUpdate = 8
	)
	require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	_, err := io.WriteString(conn, preface+emptySettings+ping)
	require.NoError(t, err)
	window := 65535
	for {
		var header [9]byte
		_, err := io.ReadFull(conn, header[:])
		require.NoError(t, err)
		payload := make([]byte, binary.BigEndian.Uint32(header[:])>>8)
		_, err = io.ReadFull(conn, payload)
		require.NoError(t, err)
		switch header[3] {
		case frameWindowUpdate:
			window += int(binary.BigEndian.Uint32(payload))
		case framePing: // the server has sent its initial frames
			return window
		}
	}
}

// The window of an HTTP/2 connection is large enough for a network link with high latency.
func TestHTTP2WindowIsLarge(t *testing.T) {
	t.Parallel()
	address, conf := runWithTLS(t)
	conf.NextProtos = []string{"h2"}
	conn, err := tls.Dial("tcp", address, conf)
	require.NoError(t, err)
	defer conn.Close()
	require.Equal(t, 16<<20, grantedWindow(t, conn))
}
