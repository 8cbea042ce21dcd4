package access

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// limit says how many wrong passwords are free, and how long it then takes until
// one more is.
type limit struct {
	free  float64
	every time.Duration
}

var (
	perUser   = limit{10, 10 * time.Second} // for one user from one client
	perClient = limit{100, time.Second}     // for all users from one client
)

const (
	// perProxy multiplies the limits for an address that says it forwards requests,
	// since it can make up any number of clients.
	perProxy = 10
	// refusalTime is longer than a check of a password, so that the time of a refusal
	// does not tell which users exist.
	refusalTime = time.Second
	// maxCheckWait limits how long a password waits to be checked.
	maxCheckWait = 30 * time.Second
	// adviceInterval is how often the log mentions http.trustedproxies.
	adviceInterval = time.Hour
)

// guard checks passwords, and limits how many of them can be guessed. Many people may
// share an address, so nobody's wrong passwords count against
//
//   - a password that was right before,
//   - the same user at another client, even if both use a proxy that is not in
//     http.trustedproxies,
//   - other users, until perClient is reached. Names that do not exist never count
//     against those that do.
//
// A refusal does not tell whether the user exists.
type guard struct {
	log     *slog.Logger
	right   *secretCache[struct{}]
	users   attempts
	others  attempts      // with made-up names; its perClient is for all names together
	checks  chan struct{} // has room for as many checks as may run at once
	advised atomic.Int64  // when http.trustedproxies was mentioned, in Unix seconds
}

// attempts remembers wrong passwords.
type attempts struct {
	counts counters
	wrong  *secretCache[struct{}] // counted once: programs retry an old password for days
}

func newGuard(log *slog.Logger) *guard {
	return &guard{
		log: log, right: newSecretCache[struct{}](),
		users: attempts{wrong: newSecretCache[struct{}]()}, others: attempts{wrong: newSecretCache[struct{}]()},
		checks: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), // the other processors are for pulls and pushes
	}
}

// attempt is a password that somebody has sent.
type attempt struct {
	user, password string
	hash           []byte // of the right password; nil if there is no such user
	sum            sum    // of all that
}

// check returns nil for the right password. Otherwise, the error wraps ErrRefused if
// the password is wrong, and is a throttledError if the client must wait.
func (g *guard) check(ctx context.Context, user, password string, hash []byte) error {
	a := attempt{user, password, hash, g.right.sum(user, password, string(hash))}
	if err, known := g.remembers(a); known {
		return err
	}
	answer := time.After(refusalTime)
	select {
	case g.checks <- struct{}{}:
	case <-time.After(maxCheckWait):
		return throttledError{time.Second}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	from := originOf(ctx)
	err := g.guess(from, a)
	<-g.checks
	if err == nil {
		return nil
	}
	if errors.As(err, new(throttledError)) {
		g.advise(from)
	}
	select {
	case <-answer:
	case <-ctx.Done():
	}
	return err
}

func (g *guard) attemptsOf(a attempt) *attempts {
	if a.hash == nil {
		return &g.others
	}
	return &g.users
}

// remembers returns the result for a password that was checked before.
func (g *guard) remembers(a attempt) (err error, known bool) {
	if _, right := g.right.get(a.sum); right {
		return nil, true
	}
	_, wrong := g.attemptsOf(a).wrong.get(a.sum)
	return ErrRefused, wrong
}

// guess checks a password unless there were too many wrong ones.
func (g *guard) guess(from origin, a attempt) error {
	if err, known := g.remembers(a); known { // it was sent several times at once
		return err
	}
	own, all, of := from.allowances("user "+a.user, perUser), from.allowances("all", perClient), g.attemptsOf(a)
	if wait := of.counts.wait(own); wait > 0 {
		return throttledError{wait}
	}
	wait := g.others.counts.wait(all)
	wrong := a.hash == nil
	if !wrong && g.users.counts.wait(all) == 0 {
		if bcrypt.CompareHashAndPassword(a.hash, []byte(a.password)) == nil {
			g.right.put(a.sum, struct{}{})
			return nil
		}
		wrong = true
		g.users.counts.add(all)
	}
	of.counts.add(own)
	g.others.counts.add(all)
	switch {
	case wrong && wait == 0:
		of.wrong.put(a.sum, struct{}{})
		return ErrRefused
	case wrong && a.hash != nil: // for the audit log
		return fmt.Errorf("%w; %w", ErrRefused, throttledError{wait})
	}
	return throttledError{wait}
}

// advise tells the operator, now and then, that an address with many wrong passwords
// may be a proxy.
func (g *guard) advise(from origin) {
	last, now := g.advised.Load(), time.Now().Unix()
	if from.forwarded == "" || now-last < int64(adviceInterval/time.Second) || !g.advised.CompareAndSwap(last, now) {
		return
	}
	g.log.Warn("too many wrong passwords from " + from.address + ", which says that it forwards requests; if it is your proxy, add it to http.trustedproxies, so that the log names its clients")
}

// throttledError refuses a login after too many wrong passwords.
type throttledError struct{ wait time.Duration }

func (t throttledError) Error() string { return "too many wrong passwords: try again later" }

// origin is where a login comes from.
type origin struct {
	address   string
	forwarded string // the client for which the address says it asks; "" if it does not
}

type originKey struct{}

func withOrigin(ctx context.Context, from origin) context.Context {
	return context.WithValue(ctx, originKey{}, from)
}

func originOf(ctx context.Context) origin {
	from, _ := ctx.Value(originKey{}).(origin)
	return from
}

// allowances are those that a wrong password uses up. All of them are needed for one
// more.
func (o origin) allowances(what string, l limit) []allowance {
	list := []allowance{{allowanceKeyOf(network(o.address), network(o.forwarded), what), l}}
	if o.forwarded != "" {
		list = append(list, allowance{allowanceKeyOf(network(o.address), "*", what), limit{l.free * perProxy, l.every / perProxy}})
	}
	return list
}

// allowance limits the wrong passwords for one purpose.
type allowance struct {
	key allowanceKey
	limit
}

type allowanceKey [16]byte

func allowanceKeyOf(texts ...string) allowanceKey {
	s := sha256.Sum256([]byte(strings.Join(texts, "\x00")))
	return allowanceKey(s[:])
}

// network returns what one customer of a provider has: an IPv4 address, or a /64
// of IPv6.
func network(address string) string {
	a, err := netip.ParseAddr(address)
	if err != nil || a.Unmap().Is4() {
		return address
	}
	p, _ := a.WithZone("").Prefix(64) // cannot fail: an IPv6 address has 128 bits
	return p.String()
}

// maxCounters limits each of the two maps of counters.
const maxCounters = 20000

// counters count wrong passwords. The zero value is ready for use.
type counters struct {
	mu sync.Mutex
	// When recent is full, it replaces older, whose unused entries are dropped.
	recent, older map[allowanceKey]counter
}

// counter is the number of wrong passwords that are not forgiven yet.
type counter struct {
	wrong float64
	at    time.Time // of the last one
}

// now returns the number for an allowance. c.mu must be held.
func (c *counters) now(a allowance) float64 {
	found, ok := c.recent[a.key]
	if !ok {
		found = c.older[a.key]
	}
	return max(0, found.wrong-float64(time.Since(found.at))/float64(a.every))
}

// wait returns how long it takes until all of the allowances permit another wrong
// password.
func (c *counters) wait(list []allowance) (wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range list {
		wait = max(wait, time.Duration((c.now(a)-a.free+1)*float64(a.every)))
	}
	return wait
}

// add counts a wrong password.
func (c *counters) add(list []allowance) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range list {
		wrong := min(c.now(a)+1, a.free)
		if c.recent == nil || len(c.recent) >= maxCounters {
			c.recent, c.older = make(map[allowanceKey]counter), c.recent
		}
		c.recent[a.key] = counter{wrong, time.Now()}
	}
}
