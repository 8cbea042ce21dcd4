package elliptics_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

const (
	linkRate = 128 << 10 // bytes per second, in each direction
	// slowSize takes longer than the default WaitTimeout.
	slowSize = 8 * linkRate
)

// slowConn limits a connection to linkRate.
type slowConn struct{ net.Conn }

func transmit(bytes int) { time.Sleep(time.Duration(bytes) * time.Second / linkRate) }

func (c slowConn) Write(b []byte) (int, error) {
	transmit(len(b))
	return c.Conn.Write(b)
}

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), linkRate/4)])
	transmit(n)
	return n, err
}

// slowSession connects to f over a slow link. Two writes of slowSize exceed its MaxQueued.
func slowSession(t *testing.T, f *fake) *elliptics.Session {
	return connect(t, []string{f.remote()}, oneConnection, f.dialed, func(c *elliptics.Config) {
		c.KnownOnly = true
		c.CheckTimeout = time.Second
		c.MaxQueued = 2 * slowSize
		dial := c.Dial
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := dial(ctx, network, address)
			return slowConn{nc}, err
		}
	}).NewSession(1)
}

// answerAll acknowledges writes and pings, and answers a read with slowSize bytes.
func answerAll(c *fakeConn, h wire.Header, _ []byte) {
	switch h.Command {
	case wire.CmdRead:
		c.f.wg.Go(func() { _, _ = c.Write(readAnswer(h, 0, strings.Repeat("x", slowSize))) })
	case wire.CmdWrite:
		c.f.wg.Go(func() { c.reply(h, 0, 0, new(wire.FileInfo).Append(nil)) })
	default:
		c.f.wg.Go(func() { c.reply(h, 0, 0) })
	}
}

// inTurn lets one goroutine write at a time. Unlike the mutex of a pipe, it lets a fake clock run.
func inTurn(handle func(*fakeConn, wire.Header, []byte)) func(*fake) {
	turn := make(chan struct{}, 1)
	return func(f *fake) {
		f.handle = func(c *fakeConn, h wire.Header, payload []byte) {
			handle(&fakeConn{orderedConn{c.Conn, turn}, f}, h, payload)
		}
	}
}

type orderedConn struct {
	net.Conn
	turn chan struct{}
}

func (c orderedConn) Write(b []byte) (int, error) {
	c.turn <- struct{}{}
	defer func() { <-c.turn }()
	return c.Conn.Write(b)
}

func TestSlowLinkFailsNoRequest(t *testing.T) {
	for _, kinds := range []string{"wwww", "rrrr", "wrwr", "rwrw", "sssswsss"} {
		t.Run(kinds, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := pipeFake(t, inTurn(answerAll))
				s := slowSession(t, f)
				var requests sync.WaitGroup
				for i, kind := range kinds {
					requests.Go(func() {
						var err error
						switch kind {
						case 'r':
							_, err = s.Read(t.Context(), id(1), 0, 0)
						case 'w':
							_, err = s.WriteData(t.Context(), id(1), make([]byte, slowSize))
						default:
							_, err = s.WriteData(t.Context(), id(1), make([]byte, linkRate))
						}
						assert.NoError(t, err, "request %d", i)
					})
					time.Sleep(300 * time.Millisecond)
				}
				requests.Wait()
			})
		})
	}
}

// The late reply to an abandoned read delays the next one, which must not fail.
func TestAbandonedReplyIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := slowSession(t, pipeFake(t, inTurn(answerAll)))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := s.Read(ctx, id(1), 0, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = s.Read(t.Context(), id(2), 0, 0)
		require.NoError(t, err)
	})
}

// A server can answer simultaneous requests in any order.
func TestReorderedRepliesOnASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readers = 3
		var asked []wire.Header
		s := slowSession(t, pipeFake(t, inTurn(func(c *fakeConn, h wire.Header, _ []byte) {
			if h.Command != wire.CmdRead {
				answerAll(c, h, nil)
				return
			}
			asked = append(asked, h)
			if len(asked) == readers {
				for _, h := range slices.Backward(asked) {
					answerAll(c, h, nil)
					time.Sleep(time.Millisecond)
				}
			}
		})))
		time.Sleep(time.Second / 2)
		var requests sync.WaitGroup
		for i := range byte(readers) {
			requests.Go(func() {
				_, err := s.Read(t.Context(), id(i), 0, 0)
				assert.NoError(t, err)
			})
			time.Sleep(10 * time.Millisecond)
		}
		requests.Wait()
	})
}

// Later requests keep no request waiting, whether the server only accepts them, or answers them.
func TestLaterRequestsAreNoProgress(t *testing.T) {
	for _, isFrozen := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			f := pipeFake(t, inTurn(func(c *fakeConn, h wire.Header, _ []byte) {
				if h.ID != id(1) {
					answerAll(c, h, nil)
				}
			}))
			s := slowSession(t, f)
			time.Sleep(time.Second / 2)
			f.frozen.Store(isFrozen)
			var later sync.WaitGroup
			for i := range time.Duration(10) {
				later.Go(func() {
					time.Sleep((i + 1) * time.Second)
					_, _ = s.WriteData(t.Context(), id(2), make([]byte, linkRate/2))
				})
			}
			began := time.Now()
			_, err := s.Read(t.Context(), id(1), 0, 0)
			require.ErrorIs(t, err, elliptics.ErrTimeout)
			require.InDelta(t, 5, time.Since(began).Seconds(), 0.01)
			later.Wait()
		})
	}
}
