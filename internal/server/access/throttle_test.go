package access

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// behindProxy makes the authorizer see X-Forwarded-For without trusting any proxy.
func behindProxy(o *Options) {
	o.Forwarded = func(r *http.Request) string { return r.Header.Get("X-Forwarded-For") }
}

// memoize makes a throttle run bcrypt only once for each pair of a hash and a password. It is for
// tests in which many users share a hash, because bcrypt is slow, especially with the race
// detector.
func memoize(g *throttle) *throttle {
	var results sync.Map
	compare := g.compare
	g.compare = func(hash, password []byte) error {
		result, _ := results.LoadOrStore([2]string{string(hash), string(password)}, sync.OnceValue(func() error { return compare(hash, password) }))
		return result.(func() error)()
	}
	return g
}

// try returns the status of a login from an address, optionally with an X-Forwarded-For header.
func (f *fixture) try(t testing.TB, login, address string, forwarded ...string) int {
	t.Helper()
	r := request(login)
	r.RemoteAddr = address
	if len(forwarded) > 0 {
		r.Header.Set("X-Forwarded-For", forwarded[0])
	}
	_, err := f.Authorize(r, nil)
	if refusal, ok := errors.AsType[*api.Refusal](err); ok {
		return refusal.Status
	}
	require.NoError(t, err)
	return http.StatusOK
}

// verify sends wrong passwords for a user until the client is throttled, and returns their number.
func (f *fixture) verify(t testing.TB, user, address string, forwarded ...string) int {
	t.Helper()
	for n := range 1000 {
		switch status := f.try(t, fmt.Sprint(user, ":", n), address, forwarded...); status {
		case http.StatusUnauthorized:
		case http.StatusTooManyRequests:
			return n
		default:
			require.Fail(t, "a wrong password", "status %d", status)
		}
	}
	require.Fail(t, "guesses go on")
	return 0
}

// A client that guesses passwords is throttled, and other clients are not.
func TestGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		for range 100 { // repeating one outdated password does not count as guessing
			require.Equal(t, http.StatusUnauthorized, f.try(t, "alice:old", "192.0.2.1"))
		}
		require.Equal(t, http.StatusOK, f.try(t, "alice:ecila", "192.0.2.1"))
		require.Less(t, f.verify(t, "alice", "192.0.2.1"), 2*int(perUser.burst))
		require.Equal(t, http.StatusOK, f.try(t, "alice:ecila", "192.0.2.1"), "it was right before")

		f.verify(t, "bob", "192.0.2.1")
		require.Equal(t, http.StatusTooManyRequests, f.try(t, "bob:bob", "192.0.2.1"), "otherwise guesses would go on")
		time.Sleep(perUser.interval)
		require.Equal(t, http.StatusOK, f.try(t, "bob:bob", "192.0.2.1"))
		f.passwords.write(t, "alice:"+hashed(t, "x")+"\nbob:"+hashed(t, "new")+"\n")
		f.verify(t, "bob", "192.0.2.1")
		require.Equal(t, http.StatusOK, f.try(t, "bob:new", "192.0.2.2"), "the user is not locked out at other addresses")
		require.Equal(t, http.StatusOK, f.try(t, "bob:new", "192.0.2.1"))
		require.Equal(t, http.StatusUnauthorized, f.try(t, "alice:ecila", "192.0.2.2"), "it is no longer right")
	})
}

// Clients behind a proxy that is not configured as trusted are throttled separately, and the log
// names the missing setting.
func TestGuessesThroughProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		f := newFixture(t, behindProxy)
		passwords, err := NewPasswords(f.passwords.path, slog.New(slog.NewTextHandler(&log, nil)))
		require.NoError(t, err)
		f.opt.Sources = []Source{passwords}
		const proxy = "127.0.0.1"
		f.verify(t, "bob", proxy, "203.0.113.66")
		f.verify(t, "alice", proxy, "203.0.113.66")
		require.Equal(t, 1, strings.Count(log.String(), "http.trustedproxies"), "%s", log.String())
		require.Contains(t, log.String(), proxy)
		require.Equal(t, http.StatusOK, f.try(t, "bob:bob", proxy, "198.51.100.2"))

		// A client that forges its address gets more guesses, but only a limited number.
		var checked atomic.Int64
		var requests sync.WaitGroup
		for i := range 500 {
			requests.Go(func() {
				if f.try(t, fmt.Sprint("alice:x", i), proxy, fmt.Sprint("198.18.", i/250, ".", i%250)) == http.StatusUnauthorized {
					checked.Add(1)
				}
			})
		}
		requests.Wait()
		require.LessOrEqual(t, int(checked.Load()), proxyFactor*int(perUser.burst)+cap(passwords.throttle.checks))
	})
}

// Guessing the passwords of nonexistent users does not affect real users, not even users who have
// not logged in yet.
func TestNonexistentUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		var waits atomic.Int64
		var clients sync.WaitGroup
		for i := range 500 {
			clients.Go(func() {
				if f.try(t, fmt.Sprint("nobody", i, ":x"), "192.0.2.1") == http.StatusTooManyRequests {
					waits.Add(1)
				}
			})
		}
		clients.Wait()
		require.EqualValues(t, 500-perClient.burst, waits.Load())
		require.Equal(t, http.StatusOK, f.try(t, "bob:bob", "192.0.2.1"))
	})
}

// Trying one password for many users also counts as guessing.
func TestOnePasswordForManyUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		memoize(f.opt.Sources[0].(*Passwords).throttle)
		var users strings.Builder
		hash := hashed(t, "right")
		for i := range 200 {
			fmt.Fprintf(&users, "user%d:%s\n", i, hash)
		}
		f.passwords.write(t, users.String())
		var clients sync.WaitGroup
		for i := range 199 {
			clients.Go(func() { f.try(t, fmt.Sprint("user", i, ":summer"), "192.0.2.1") })
		}
		synctest.Wait()
		require.Equal(t, http.StatusTooManyRequests, f.try(t, "user199:right", "192.0.2.1"))
		require.Equal(t, http.StatusOK, f.try(t, "user199:right", "192.0.2.2"))
		clients.Wait()
	})
}

// tokenSource is a Source that accepts one token, and recognizes expired tokens.
type tokenSource struct{}

func (tokenSource) Login(_ context.Context, _, password string) (Identity, error) {
	switch {
	case password == "token":
		return Identity{User: policy.User{Name: "robot:ci"}}, nil
	case strings.HasPrefix(password, "token"):
		return Identity{}, ErrRefused
	}
	return Identity{}, ErrUnknown
}

func (tokenSource) Check(_ context.Context, id Identity) error {
	if id.Name == "robot:ci" {
		return nil
	}
	return ErrUnknown
}

// A valid token works with any user name, even with the name of a throttled user. An invalid token
// does not count as a wrong password for that user.
func TestTokensDoNotCountAsGuesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		f.opt.Sources = append([]Source{tokenSource{}}, f.opt.Sources...)
		for i := range 500 {
			require.Equal(t, http.StatusUnauthorized, f.try(t, fmt.Sprint("bob:token", i), "192.0.2.1"))
		}
		text := filetest.Read(t, f.audit)
		require.Equal(t, int(perClient.burst), strings.Count(text, "\n"), "made-up tokens do not fill the disk")
		require.Equal(t, http.StatusOK, f.try(t, "bob:bob", "192.0.2.1"))
		f.verify(t, "robot", "192.0.2.1")
		f.verify(t, "alice", "192.0.2.1")
		require.Equal(t, http.StatusOK, f.try(t, "robot:token", "192.0.2.1"))
		require.Equal(t, http.StatusOK, f.try(t, "alice:token", "192.0.2.1"))
	})
}

// A burst of concurrent logins, as after a restart, is not refused and does not allow extra
// guesses.
func TestLoginsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, nil)
		var checked atomic.Int64
		var clients sync.WaitGroup
		for i := range 200 {
			clients.Go(func() { require.Equal(t, http.StatusOK, f.try(t, "bob:bob", "192.0.2.1")) })
			clients.Go(func() {
				if f.try(t, fmt.Sprint("alice:", i), "192.0.2.1") == http.StatusUnauthorized {
					checked.Add(1)
				}
			})
		}
		clients.Wait()
		passwords := f.opt.Sources[0].(*Passwords)
		require.LessOrEqual(t, int(checked.Load()), int(perUser.burst)+cap(passwords.throttle.checks))
	})
}

// Responses never reveal which users exist.
func TestRefusalsDoNotTellUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		log := slog.New(slog.DiscardHandler)
		real, madeUp := memoize(newThrottle(log)), newThrottle(log)
		hash := []byte(hashed(t, "right"))
		ask := func(g *throttle, from origin, user, password string, hash []byte) string {
			err := g.verify(from, attempt{user, password, hash, g.accepted.sum(user, password)})
			if wait, ok := errors.AsType[throttledError](err); ok {
				return wait.wait.String()
			}
			require.ErrorIs(t, err, ErrRefused)
			return "refused"
		}
		answers := map[string]int{}
		for range 700 {
			from := origin{address: "192.0.2.1"}
			if random.IntN(3) == 0 {
				from.forwarded = fmt.Sprint("198.51.100.", random.IntN(2))
			}
			user, password := fmt.Sprint(random.IntN(50)), fmt.Sprint(random.IntN(20))
			got := ask(real, from, user, password, hash)
			require.Equal(t, ask(madeUp, from, user, password, nil), got)
			answers[got]++
			time.Sleep(time.Duration(random.IntN(50)) * time.Millisecond)
			if random.IntN(150) == 0 {
				time.Sleep(time.Minute)
			}
		}
		require.Greater(t, answers["refused"], 100)
		require.Greater(t, len(answers), 30, "waits")
	})
}

func TestCountersAreBounded(t *testing.T) {
	var c counters
	for i := range 5 * maxCounters {
		c.add(origin{address: fmt.Sprint(i)}.buckets("all", perClient))
	}
	require.LessOrEqual(t, len(c.recent)+len(c.older), 2*maxCounters)
}
