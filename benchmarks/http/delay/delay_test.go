package delay

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDataAndEndOfStreamArrive(t *testing.T) {
	echo, err := net.Listen("tcp4", "127.0.0.1:0")
	require.NoError(t, err)
	defer echo.Close()
	go func() {
		if conn, err := echo.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
			conn.Close()
		}
	}()
	link, err := Listen(echo.Addr().String(), 2*time.Millisecond)
	require.NoError(t, err)
	defer link.Close()
	conn, err := net.Dial("tcp", link.Addr())
	require.NoError(t, err)
	defer conn.Close()

	sent := make([]byte, 5<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
	go func() {
		_, _ = conn.Write(sent)
		_ = conn.(*net.TCPConn).CloseWrite()
	}()
	received, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.True(t, bytes.Equal(sent, received))
}

// The delays of consecutive packets overlap, so latency does not limit the bandwidth.
func TestPacketsAreDelayedConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sender, from := net.Pipe()
		to, receiver := net.Pipe()
		link := Link{oneWay: time.Second}
		done := make(chan struct{})
		go func() {
			defer close(done)
			link.forward(to, from)
		}()
		go func() {
			_, _ = sender.Write(make([]byte, 10*packetSize))
			sender.Close()
		}()
		began := time.Now()
		_, err := io.CopyN(io.Discard, receiver, 10*packetSize)
		require.NoError(t, err)
		require.Equal(t, link.oneWay, time.Since(began))
		receiver.Close()
		<-done
	})
}

func TestTargetMustBeLoopback(t *testing.T) {
	_, err := Listen("not an address", 0)
	require.ErrorContains(t, err, "use a loopback address")
}
