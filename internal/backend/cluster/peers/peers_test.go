package peers

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

var discard = slog.New(slog.DiscardHandler)

func TestMain(m *testing.M) {
	// Several tests mostly wait, so let them overlap. A -parallel flag on the command line
	// overrides this.
	_ = flag.Set("test.parallel", "8")
	goleak.VerifyTestMain(m)
}

// secretFile writes a file with secrets.
func secretFile(t testing.TB, secrets ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "cluster.secret")
	require.NoError(t, os.WriteFile(file, []byte(strings.Join(secrets, "\n")+"\n"), 0o600))
	return file
}

func secretsOf(t testing.TB, secrets ...string) *Secrets {
	t.Helper()
	keys, err := ReadSecrets(secretFile(t, secrets...))
	require.NoError(t, err)
	return keys
}

func greet(member uint64) func() Greeting {
	return func() Greeting {
		return Greeting{Format: CurrentFormat, Cluster: 7, Member: member, Process: member * 1000}
	}
}

// serve starts a server on loopback and returns its address.
func serve(t testing.TB, s *Server) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	if s.Admit == nil {
		s.Admit = func(Greeting) error { return nil }
	}
	if s.Log == nil {
		s.Log = discard
	}
	var served sync.WaitGroup
	served.Go(func() { assert.NoError(t, s.Serve(l)) })
	t.Cleanup(func() { s.Close(); served.Wait() })
	return l.Addr().String()
}

func newClient(t testing.TB, keys *Secrets, member uint64) *Client {
	c := NewClient(keys, greet(member))
	t.Cleanup(c.Close)
	return c
}

// echo responds with the caller's member ID, the request URI, and the request body.
func echo(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).EnableFullDuplex()
	g, err := GreetingOf(r.Header)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Fprintf(w, "%d %s: ", g.Member, r.URL.RequestURI())
	_, _ = io.Copy(w, r.Body)
}

func read(t testing.TB, resp *http.Response) string {
	t.Helper()
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return string(b)
}

func TestCall(t *testing.T) {
	keys := secretsOf(t, NewSecret())
	server := &Server{Secrets: keys, Self: greet(2), Handler: http.HandlerFunc(echo), Admit: func(g Greeting) error {
		if g != greet(1)() {
			return errors.New("belongs to\nanother cluster\x1b[31m")
		}
		return nil
	}}
	address := serve(t, server)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	one := newClient(t, keys, 1)

	resp, err := one.Call(ctx, address, "/state?x=y", nil)
	require.NoError(t, err)
	g, err := GreetingOf(resp.Header)
	require.NoError(t, err)
	require.Equal(t, greet(2)(), g)
	require.Equal(t, "1 /state?x=y: ", read(t, resp))

	content := strings.Repeat("0123456789abcdef", 1<<18) // 4 MiB
	resp, err = one.Call(ctx, address, "/", strings.NewReader(content))
	require.NoError(t, err)
	require.Equal(t, "1 /: "+content, read(t, resp))

	// The server's refusal arrives before the client has sent any of the body.
	body := &counted{Reader: bytes.NewReader(make([]byte, 64<<20))}
	refused := newClient(t, keys, 3)
	refused.transport().ExpectContinueTimeout = time.Minute // The server may be slow on a busy machine.
	_, err = refused.Call(ctx, address, "/", body)
	require.EqualError(t, err, address+": belongs to another cluster [31m")
	refusal := &ResponseError{}
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, http.StatusForbidden, refusal.Status)
	require.Zero(t, body.n)

	_, err = one.call(ctx, 5, address, "/", nil)
	require.EqualError(t, err, address+": a different member is running at this address")
}

type counted struct {
	io.Reader
	n int
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.Reader.Read(b)
	c.n += n
	return n, err
}
