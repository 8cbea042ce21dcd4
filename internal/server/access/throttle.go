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

// limit configures a leaky bucket that rate-limits wrong passwords. A client may send up to burst
// wrong passwords at once, and then one more per interval.
type limit struct {
	burst    float64
	interval time.Duration
}

var (
	perUser   = limit{10, 10 * time.Second} // for one user from one client
	perClient = limit{100, time.Second}     // for all users from one client
)

const (
	// proxyFactor limits the wrong passwords that come through an untrusted proxy, that is, a
	// sender that sets forwarding headers but is not in http.trustedproxies. Each forwarded client
	// address gets the normal limits. But the proxy could invent such addresses, so it also has an
	// overall limit, which is proxyFactor times the normal limit.
	proxyFactor = 10
	// refusalDelay is how long the refusal of a login takes. It is longer than a bcrypt comparison,
	// so that response times do not reveal which users exist.
	refusalDelay = time.Second
	// maxCheckWait limits how long a login waits for its turn to run a bcrypt comparison.
	maxCheckWait = 30 * time.Second
	// proxyWarningInterval is the minimum time between two log messages that suggest setting
	// http.trustedproxies.
	proxyWarningInterval = time.Hour
)

// throttle verifies passwords and rate-limits wrong passwords. A refusal does not reveal whether
// the user exists.
//
// Clients are identified by their address, which many people may share. To keep one person's wrong
// passwords from locking out others, these logins still work while a user is throttled:
//
//   - Any login with a password that was accepted before.
//   - The same user's logins from another client. This holds even if both clients are behind a
//     proxy that is not in http.trustedproxies.
//   - Other users' logins from the same client, until that client reaches the limit perClient.
//     Attempts with user names that do not exist never lock out existing users.
type throttle struct {
	log      *slog.Logger
	accepted *secretCache[struct{}]
	users    attempts
	// unknownUsers tracks the attempts with user names that do not exist. Its perClient buckets
	// also count the wrong passwords of existing users. verify uses these buckets to choose between
	// a refusal and a request to wait, so that the choice does not reveal whether the user exists.
	unknownUsers     attempts
	checks           chan struct{} // semaphore for bcrypt comparisons
	lastProxyWarning atomic.Int64  // when warnOfProxy last logged, in Unix seconds

	compare func(hash, password []byte) error // compares a password with its bcrypt hash
}

// attempts tracks wrong passwords.
type attempts struct {
	counts counters
	// wrong contains the wrong passwords that were seen so far, so that each of them is counted
	// only once. Otherwise a program that retries an outdated password for days would use up the
	// limit.
	wrong *secretCache[struct{}]
}

func newThrottle(log *slog.Logger) *throttle {
	return &throttle{
		log: log, compare: bcrypt.CompareHashAndPassword, accepted: newSecretCache[struct{}](),
		users: attempts{wrong: newSecretCache[struct{}]()}, unknownUsers: attempts{wrong: newSecretCache[struct{}]()},
		checks: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), // leaves CPU for pulls and pushes
	}
}

// attempt is a password that a client has sent.
type attempt struct {
	user, password string
	hash           []byte // the user's password hash; nil if the user does not exist
	sum            sum    // cache key: the HMAC of user, password, and hash
}

// check returns nil for the correct password. If the password is wrong, the error wraps ErrRefused.
// If the client must wait, the error is a throttledError.
func (g *throttle) check(ctx context.Context, user, password string, hash []byte) error {
	a := attempt{user, password, hash, g.accepted.sum(user, password, string(hash))}
	if err, known := g.cachedResult(a); known {
		return err
	}
	answer := time.After(refusalDelay)
	select {
	case g.checks <- struct{}{}:
	case <-time.After(maxCheckWait):
		return throttledError{time.Second}
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	from := originOf(ctx)
	err := g.verify(from, a)
	<-g.checks
	if err == nil {
		return nil
	}
	if errors.As(err, new(throttledError)) {
		g.warnOfProxy(from)
	}
	select {
	case <-answer:
	case <-ctx.Done():
	}
	return err
}

func (g *throttle) attemptsOf(a attempt) *attempts {
	if a.hash == nil {
		return &g.unknownUsers
	}
	return &g.users
}

// cachedResult returns the result for a password that was verified before.
func (g *throttle) cachedResult(a attempt) (err error, known bool) {
	if _, right := g.accepted.get(a.sum); right {
		return nil, true
	}
	_, wrong := g.attemptsOf(a).wrong.get(a.sum)
	return ErrRefused, wrong
}

// verify compares a password with its hash, unless the client is throttled.
func (g *throttle) verify(from origin, a attempt) error {
	if err, known := g.cachedResult(a); known { // A concurrent request has just checked the same password.
		return err
	}
	own := from.buckets("user "+a.user, perUser)
	all := from.buckets("all", perClient)
	of := g.attemptsOf(a)
	if wait := of.counts.wait(own); wait > 0 {
		return throttledError{wait}
	}
	wait := g.unknownUsers.counts.wait(all)
	wrong := a.hash == nil
	if !wrong && g.users.counts.wait(all) == 0 {
		if g.compare(a.hash, []byte(a.password)) == nil {
			g.accepted.put(a.sum, struct{}{})
			return nil
		}
		wrong = true
		g.users.counts.add(all)
	}
	of.counts.add(own)
	g.unknownUsers.counts.add(all)
	switch {
	case wrong && wait == 0:
		of.wrong.put(a.sum, struct{}{})
		return ErrRefused
	case wrong && a.hash != nil:
		// The password is wrong, and the client is throttled. Wrap ErrRefused as well, because
		// Authorizer.login writes an audit record only for that error.
		return fmt.Errorf("%w; %w", ErrRefused, throttledError{wait})
	}
	return throttledError{wait}
}

// warnOfProxy logs, at most once per proxyWarningInterval, that a throttled address may be a proxy
// that is missing from http.trustedproxies.
func (g *throttle) warnOfProxy(from origin) {
	last, now := g.lastProxyWarning.Load(), time.Now().Unix()
	if from.forwarded == "" || now-last < int64(proxyWarningInterval/time.Second) || !g.lastProxyWarning.CompareAndSwap(last, now) {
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
	forwarded string // unverified client address from a forwarding header, or ""
}

type originKey struct{}

func withOrigin(ctx context.Context, from origin) context.Context {
	return context.WithValue(ctx, originKey{}, from)
}

func originOf(ctx context.Context) origin {
	from, _ := ctx.Value(originKey{}).(origin)
	return from
}

// buckets returns the leaky buckets that enforce the limit l for this origin: one for the client,
// and a second one for its proxy if the request was forwarded by an untrusted proxy. The client is
// throttled if either bucket is full. purpose, such as "user alice" or "all", becomes part of the
// buckets' keys, so that each limit has its own buckets.
func (o origin) buckets(purpose string, l limit) []bucket {
	list := []bucket{{bucketKeyOf(network(o.address), network(o.forwarded), purpose), l}}
	if o.forwarded != "" {
		list = append(list, bucket{bucketKeyOf(network(o.address), "*", purpose), limit{l.burst * proxyFactor, l.interval / proxyFactor}})
	}
	return list
}

// bucket holds the key and the limit of one leaky bucket that counts wrong passwords. The bucket's
// fill level is stored in counters, under that key.
type bucket struct {
	key bucketKey
	limit
}

type bucketKey [16]byte

func bucketKeyOf(texts ...string) bucketKey {
	s := sha256.Sum256([]byte(strings.Join(texts, "\x00")))
	return bucketKey(s[:])
}

// network returns the address range that counts as one client. For IPv4, that is the address
// itself. For IPv6, it is the /64 network, because one subscriber typically controls all of it.
func network(address string) string {
	a, err := netip.ParseAddr(address)
	if err != nil || a.Unmap().Is4() {
		return address
	}
	p, _ := a.WithZone("").Prefix(64) // cannot fail: an IPv6 address has 128 bits
	return p.String()
}

// maxCounters limits the number of entries in each of the maps counters.recent and counters.older.
const maxCounters = 20000

// counters holds the fill levels of the leaky buckets that count wrong passwords. The zero value is
// ready for use.
type counters struct {
	mu sync.Mutex
	// recent and older are two generations of counters, which bound the memory use. Counters are
	// written to recent. When recent is full, it replaces older, and a new recent starts empty. A
	// counter is thus forgotten once it has not been increased for a whole generation.
	recent, older map[bucketKey]counter
}

// counter is the fill level of one leaky bucket, measured in wrong passwords.
type counter struct {
	wrong float64
	at    time.Time // time of the last wrong password
}

// level returns the current fill level of a leaky bucket, measured in wrong passwords. c.mu must be
// held.
func (c *counters) level(a bucket) float64 {
	found, ok := c.recent[a.key]
	if !ok {
		found = c.older[a.key]
	}
	return max(0, found.wrong-float64(time.Since(found.at))/float64(a.interval))
}

// wait returns how long it takes until all buckets have room for another wrong password.
func (c *counters) wait(list []bucket) (wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range list {
		wait = max(wait, time.Duration((c.level(a)-a.burst+1)*float64(a.interval)))
	}
	return wait
}

// add adds one wrong password to each of the buckets.
func (c *counters) add(list []bucket) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range list {
		wrong := min(c.level(a)+1, a.burst)
		if c.recent == nil || len(c.recent) >= maxCounters {
			c.recent, c.older = make(map[bucketKey]counter), c.recent
		}
		c.recent[a.key] = counter{wrong, time.Now()}
	}
}
