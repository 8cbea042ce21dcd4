package tokens

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// clock is a wall clock that a test moves.
type clock struct{ passed atomic.Int64 }

var began = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

func (c *clock) now() time.Time          { return began.Add(time.Duration(c.passed.Load())) }
func (c *clock) advance(d time.Duration) { c.passed.Add(int64(d)) }

// registries returns the token stores of n registries that share the same groups.
func registries(t *testing.T, groups *kvtest.Mem, n int, opt Options) (list []*Store, c *clock) {
	t.Helper()
	c = new(clock)
	opt.Now = c.now
	for range n {
		records, err := store.New(groups, store.Options{Now: c.now})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, records.Close()) })
		list = append(list, New(records, opt))
	}
	return list, c
}

func signIn(t *testing.T, s *Store, person access.Identity) {
	t.Helper()
	_, err := s.SignedIn(t.Context(), person)
	require.NoError(t, err)
}

func robot(name string) policy.User { return policy.User{Name: "robot:" + name} }

func TestSecret(t *testing.T) {
	seen := make(map[string]bool)
	for range 1000 {
		s := newSecret()
		require.True(t, isSecret(s), s)
		require.False(t, seen[s])
		seen[s] = true
		require.Regexp(t, regexp.MustCompile(`^ellreg_[A-Z2-7]{33}$`), s, "the pattern that docs/guide/03-people-and-ci.md gives for secret scanners")
		i := len(secretPrefix) + rand.IntN(secretLength-len(secretPrefix))
		wrong := []byte(s)
		wrong[i] = "ABCDEFGH"[rand.IntN(8)]
		require.Equal(t, string(wrong) == s, isSecret(string(wrong)), "a typing error is noticed: %s %s", s, wrong)
	}
	for _, s := range []string{"", "ellreg_", strings.ToLower(newSecret()), newSecret() + "A", " " + newSecret()} {
		require.False(t, isSecret(s), s)
	}
}

// Token names are only labels for users, and affect nothing else.
func TestNames(t *testing.T) {
	list, _ := registries(t, kvtest.NewMem(1), 1, Options{})
	made, secret, err := list[0].Create(t.Context(), Token{Name: "laptop, 2026", For: robot("ci")})
	require.NoError(t, err)
	all, err := list[0].List(t.Context())
	require.NoError(t, err)
	require.Equal(t, []Token{made}, all)
	require.Equal(t, "laptop, 2026", all[0].Name)
	_, err = list[0].Login(t.Context(), "", secret)
	require.NoError(t, err)
	for _, name := range []string{"a\nb", "\xff", strings.Repeat("a", maxLabel+1)} {
		_, _, err = list[0].Create(t.Context(), Token{Name: name, For: robot("ci")})
		require.ErrorIs(t, err, ErrInvalid)
	}
}

func TestListOfReadsNoOtherTokens(t *testing.T) {
	groups := kvtest.NewMem(1)
	list, _ := registries(t, groups, 1, Options{ReadOnly: true})
	for i := range 50 {
		_, _, err := list[0].Create(t.Context(), Token{For: robot(fmt.Sprint(i))})
		require.NoError(t, err)
	}
	before := groups.Calls
	own, err := list[0].ListOf(t.Context(), func(owner string) bool { return owner == "robot:7" })
	require.NoError(t, err)
	require.Len(t, own, 1)
	require.Less(t, groups.Calls-before, 10)
}

// Tokens stored in format version 1 stay readable.
func TestStoredForm(t *testing.T) {
	groups := kvtest.NewMem(1)
	list, _ := registries(t, groups, 1, Options{})
	const secret = "ellreg_ABCDEFGHIJKLMNOPQRSTUVWXYZMVHM6YY"
	require.Equal(t, secret, secret[:33]+checksum(secret[:33]))
	id, hash := hashOf(secret)
	body := `{"version":1,"hash":"` + hash + `","for":"robot:ci","repositories":["shop/**"],"actions":["push"],` +
		`"created":"2026-11-30T12:00:00Z","by":"root","expires":"2027-11-30T12:00:00Z","unknown":1}`
	records := list[0].records
	ts := records.Now()
	require.NoError(t, records.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: "token:" + id, Inline: []byte(body)}))
	got, err := list[0].Login(t.Context(), "", secret)
	require.NoError(t, err)
	require.Equal(t, access.Identity{
		User: robot("ci"), Credential: "token:" + id, Expires: time.Date(2027, 11, 30, 12, 0, 0, 0, time.UTC),
		Limits: &access.Limits{Repositories: policy.Patterns{"shop/**"}, Actions: []policy.Action{policy.Push}},
	}, got)

	// A token in an unknown format version is refused.
	later := strings.Replace(body, `"version":1`, `"version":2`, 1)
	ts = records.Now()
	require.NoError(t, records.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: "token:" + id, Inline: []byte(later)}))
	list[0].cache.invalidate(id)
	_, err = list[0].Login(t.Context(), "", secret)
	require.ErrorContains(t, err, "later version")
	require.NoError(t, records.Append(t.Context(), tokensList, format.Add(id, records.Now())))
	_, err = list[0].List(t.Context())
	require.ErrorContains(t, err, "later version")
	_, err = list[0].Revoke(t.Context(), id)
	require.NoError(t, err, "but it can be revoked")
}

func TestTokenLifecycle(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	list, now := registries(t, groups, 2, Options{})
	a, b := list[0], list[1]
	limits := &access.Limits{Repositories: policy.Patterns{"shop/**"}, Actions: []policy.Action{policy.Pull}}
	made, secret, err := a.Create(t.Context(), Token{For: robot("shop-ci"), Limits: limits, By: "root", Expires: now.now().Add(90 * 24 * time.Hour)})
	require.NoError(t, err)
	require.NotContains(t, fmt.Sprint(groups.Snapshot(1, "")), secret, "it is not stored")

	for _, name := range []string{"", "anybody", "robot:shop-ci"} {
		id, err := b.Login(t.Context(), name, secret)
		require.NoError(t, err)
		require.Equal(t, "robot:shop-ci", id.Name)
		require.Equal(t, limits, id.Limits)
		require.NoError(t, a.Check(t.Context(), id))
		require.NotContains(t, id.Credential, secret)
	}
	id, err := b.Login(t.Context(), "robot", "shop-ci:"+secret)
	require.NoError(t, err, "Basic authentication splits the name at its colon")

	for _, other := range []string{"", "password", secret[:len(secret)-1] + "x", "a:b"} {
		_, err := b.Login(t.Context(), "robot:shop-ci", other)
		require.ErrorIs(t, err, access.ErrUnknown, "%q may be another source's", other)
	}
	_, err = b.Login(t.Context(), "", newSecret())
	require.ErrorIs(t, err, access.ErrRefused)
	require.ErrorIs(t, b.Check(t.Context(), access.Identity{User: policy.User{Name: "alice"}}), access.ErrUnknown)
	posing := id
	posing.Name = "root"
	require.ErrorIs(t, b.Check(t.Context(), posing), access.ErrRefused)

	all, err := b.List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, made.ID, all[0].ID)

	now.advance(90*24*time.Hour - time.Second)
	_, err = b.Login(t.Context(), "", secret)
	require.NoError(t, err)
	now.advance(time.Second)
	_, err = b.Login(t.Context(), "", secret)
	require.ErrorIs(t, err, access.ErrRefused)
	require.ErrorContains(t, err, "expired")
	require.ErrorIs(t, b.Check(t.Context(), id), access.ErrRefused)

	// An expired token stays listed for a week, even if no other token is created.
	now.advance(expiredRetention - time.Second)
	all, err = b.List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.True(t, all[0].Ended)

	// Since it was in use, it stays longer: until it has a successor, and is no longer presented.
	now.advance(time.Second)
	require.NoError(t, b.removeExpired(t.Context()))
	all, err = b.List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 1)
	b.presented.Clear()
	successor, _, err := b.Create(t.Context(), Token{For: made.For})
	require.NoError(t, err)
	all, err = b.List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, successor.ID, all[0].ID)
}

// A token that is revoked on one registry is refused by the other registry within ten seconds.
func TestRevokedEverywhere(t *testing.T) {
	list, now := registries(t, kvtest.NewMem(1, 2, 3), 2, Options{})
	a, b := list[0], list[1]
	_, secret, err := a.Create(t.Context(), Token{For: robot("ci")})
	require.NoError(t, err)
	id, err := b.Login(t.Context(), "", secret)
	require.NoError(t, err)
	_, err = a.Revoke(t.Context(), secret+"\n")
	require.ErrorIs(t, err, ErrTokenUnknown)
	require.NotContains(t, err.Error(), secret)
	gone, err := a.Revoke(t.Context(), secret)
	require.NoError(t, err)
	require.Equal(t, "robot:ci", gone.For.Name)
	_, err = a.Login(t.Context(), "", secret)
	require.ErrorIs(t, err, access.ErrRefused)
	now.advance(10 * time.Second)
	_, err = b.Login(t.Context(), "", secret)
	require.ErrorIs(t, err, access.ErrRefused)
	require.ErrorIs(t, b.Check(t.Context(), id), access.ErrRefused, "credentials derived from the token are refused too")
	for _, s := range []string{gone.ID, secret, "0123456789abcdef", "../x", ""} {
		_, err = b.Revoke(t.Context(), s)
		require.ErrorIs(t, err, ErrTokenUnknown)
	}
	all, err := b.List(t.Context())
	require.NoError(t, err)
	require.Empty(t, all)
}

func TestCreateRefuses(t *testing.T) {
	list, now := registries(t, kvtest.NewMem(1), 1, Options{})
	for want, bad := range map[string]Token{
		"no owner":       {},
		"unprintable":    {For: policy.User{Name: "a\x1b[2J"}},
		"600 bytes":      {For: policy.User{Name: strings.Repeat("a", 600)}},
		"expired":        {For: robot("a"), Expires: now.now()},
		"lower case":     {For: robot("a"), Limits: &access.Limits{Repositories: policy.Patterns{"Shop"}}},
		"unknown action": {For: robot("a"), Limits: &access.Limits{Actions: []policy.Action{"write"}}},
		"the maximum is": {For: policy.User{Name: "x:a", Groups: []string{strings.Repeat("g", 100_000)}}},
		"empty pattern":  {For: robot("a"), Limits: &access.Limits{Repositories: policy.Patterns{""}}},
	} {
		_, secret, err := list[0].Create(t.Context(), bad)
		require.ErrorIs(t, err, ErrInvalid)
		require.ErrorContains(t, err, want)
		require.Empty(t, secret)
	}
}

// A token's last use is written at most once a day, however often it is used.
func TestLastUse(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	var writes atomic.Int64
	list, now := registries(t, groups, 2, Options{})
	_, secret, err := list[0].Create(t.Context(), Token{For: robot("ci")})
	require.NoError(t, err)
	groups.SetFaults(func(_ uint32, op, key string) (before, after error) {
		if op == "write" && key == usesList {
			writes.Add(1)
		}
		return nil, nil
	}, nil)
	used := func() time.Time {
		all, err := list[1].List(t.Context())
		require.NoError(t, err)
		return all[0].Used
	}
	require.True(t, used().IsZero())
	for _, day := range []int{1, 2} {
		want := now.now().Truncate(24 * time.Hour)
		for range 10 {
			_, err := list[0].Login(t.Context(), "", secret)
			require.NoError(t, err)
		}
		require.Eventually(t, func() bool { return used().Equal(want) }, time.Minute, time.Millisecond)
		for range 10 {
			now.advance(time.Minute)
			_, err := list[day%2].Login(t.Context(), "", secret)
			require.NoError(t, err)
		}
		require.LessOrEqual(t, writes.Load(), int64(3*day), "one write to each group")
		now.advance(24 * time.Hour)
	}
}

// A person's tokens expire 30 days after the last sign-in, and carry the groups from that sign-in.
func TestSignIn(t *testing.T) {
	list, now := registries(t, kvtest.NewMem(1, 2, 3), 2, Options{})
	ann := policy.User{Name: "company:ann", Groups: []string{"company:staff"}}
	_, secret, err := list[0].Create(t.Context(), Token{For: ann, SignIn: true})
	require.NoError(t, err)
	_, err = list[0].Login(t.Context(), "", secret)
	require.ErrorIs(t, err, access.ErrRefused, "she has not signed in")
	now.advance(cacheLifetime)
	signIn(t, list[0], access.Identity{User: ann})
	id, err := list[1].Login(t.Context(), "", secret)
	require.NoError(t, err)
	require.Equal(t, ann, id.User)
	require.Equal(t, now.now().Add(SignInLifetime), id.Expires)

	now.advance(29 * 24 * time.Hour)
	ann.Groups = []string{"company:leads"}
	signIn(t, list[0], access.Identity{User: ann})
	now.advance(29 * 24 * time.Hour)
	id, err = list[1].Login(t.Context(), "", secret)
	require.NoError(t, err)
	require.Equal(t, ann, id.User, "with the groups of the last sign-in")
	now.advance(24 * time.Hour)
	_, err = list[1].Login(t.Context(), "", secret)
	require.ErrorIs(t, err, access.ErrRefused)

	var last string
	for range MaxPersonal + 3 {
		_, last, err = list[0].Create(t.Context(), Token{For: ann, SignIn: true})
		require.NoError(t, err)
	}
	_, err = list[0].LimitPersonal(t.Context(), ann.Name)
	require.NoError(t, err)
	all, err := list[1].List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, MaxPersonal, "the oldest go")
	signIn(t, list[0], access.Identity{User: ann})
	now.advance(cacheLifetime)
	_, err = list[1].Login(t.Context(), "", last)
	require.NoError(t, err)
}

// The token of a removed user is refused. Robot tokens have no owner, and are unaffected.
func TestOwnerIsGone(t *testing.T) {
	var gone error
	list, _ := registries(t, kvtest.NewMem(1), 1, Options{Check: func(_ context.Context, id access.Identity) error {
		require.Equal(t, "alice", id.Name)
		return gone
	}})
	_, alice, err := list[0].Create(t.Context(), Token{For: policy.User{Name: "alice"}})
	require.NoError(t, err)
	_, ci, err := list[0].Create(t.Context(), Token{For: robot("ci")})
	require.NoError(t, err)
	_, err = list[0].Login(t.Context(), "", alice)
	require.NoError(t, err)
	ended := func() (names []string) {
		all, err := list[0].List(t.Context())
		require.NoError(t, err)
		require.Len(t, all, 2)
		for _, token := range all {
			if token.Ended {
				names = append(names, token.For.Name)
			}
		}
		return names
	}
	require.Empty(t, ended())
	for _, gone = range []error{access.ErrUnknown, access.ErrRefused} {
		_, err = list[0].Login(t.Context(), "", alice)
		require.ErrorIs(t, err, access.ErrRefused)
		require.Equal(t, []string{"alice"}, ended())
	}
	gone = errors.New("the issuer is unreachable")
	require.Empty(t, ended(), "the issuer cannot be asked")
	_, err = list[0].Login(t.Context(), "", ci)
	require.NoError(t, err)
}

// A new user does not inherit the tokens of a removed user with the same name. The old tokens are
// revoked once a registry notices the removal.
func TestNextUserWithTheName(t *testing.T) {
	users, removed := map[string]string{"bob": "password:1"}, false
	list, now := registries(t, kvtest.NewMem(1, 2, 3), 2, Options{
		Check: func(_ context.Context, id access.Identity) error {
			switch credential, ok := users[id.Name]; {
			case !ok:
				return access.ErrUnknown
			case id.Credential != "" && id.Credential != credential:
				return access.ErrRefused
			}
			return nil
		},
		Removed: func(user string, _ time.Time) bool { return removed && users[user] == "" },
	})
	list[0].cleanup.last = now.now() // A cleanup in the background would read users while the test changes it.
	create := func(credential string) string {
		_, secret, err := list[0].Create(t.Context(), Token{For: policy.User{Name: "bob"}, OwnerCredential: credential})
		require.NoError(t, err)
		return secret
	}
	refused := func(secrets ...string) {
		t.Helper()
		now.advance(cacheLifetime)
		for _, secret := range secrets {
			for _, s := range list {
				_, err := s.Login(t.Context(), "", secret)
				require.ErrorIs(t, err, access.ErrRefused)
			}
		}
	}
	bound, earlier, unused := create("password:1"), create(""), create("")
	users["bob"] = "password:2"
	refused(bound)
	_, err := list[1].Login(t.Context(), "", earlier)
	require.NoError(t, err, "a token of an earlier version ends with the name alone")

	delete(users, "bob")
	refused(earlier)
	users["bob"] = "password:1"
	now.advance(cacheLifetime)
	for _, secret := range []string{bound, earlier} {
		_, err := list[0].Login(t.Context(), "", secret)
		require.NoError(t, err, "the file was incomplete for a moment")
	}

	delete(users, "bob")
	removed = true
	refused(bound, earlier)
	now.advance(cleanupInterval)
	require.NoError(t, list[0].removeExpired(t.Context()))
	users["bob"] = "password:1"
	refused(bound, earlier, unused)
}

// The tokens of a person who signs in through an issuer do not pass to the next person with the
// same name.
func TestNextPersonWithTheName(t *testing.T) {
	const company = "https://id.example.com"
	list, now := registries(t, kvtest.NewMem(1, 2, 3), 1, Options{})
	s := list[0]
	who := func(subject string) access.Identity {
		return access.Identity{User: policy.User{Name: "company:ann", Groups: []string{"company:" + subject}}, Credential: access.PersonOf(company, subject)}
	}
	create := func(credential string) string {
		_, secret, err := s.Create(t.Context(), Token{For: policy.User{Name: "company:ann"}, SignIn: true, OwnerCredential: credential})
		require.NoError(t, err)
		return secret
	}
	works := func(secret string) bool {
		now.advance(cacheLifetime)
		_, err := s.Login(t.Context(), "", secret)
		require.True(t, err == nil || errors.Is(err, access.ErrRefused), err)
		return err == nil
	}
	signedInEarlier := func() { // the format of earlier versions
		ts := s.records.Now()
		body := `{"version":1,"at":"` + now.now().Format(time.RFC3339Nano) + `","groups":["company:1"]}`
		require.NoError(t, s.records.Write(t.Context(), &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: "signin:company:ann", Inline: []byte(body)}))
	}
	signedInEarlier()
	earlier := create("")
	require.True(t, works(earlier))
	signIn(t, s, who("1"))
	require.True(t, works(earlier), "she has signed in again after the upgrade")
	first := create(who("1").Credential)
	require.True(t, works(first))
	require.NoError(t, s.Check(t.Context(), who("1")))

	signIn(t, s, who("2"))
	second := create(who("2").Credential)
	require.False(t, works(earlier))
	require.False(t, works(first))
	require.True(t, works(second))
	require.ErrorIs(t, s.Check(t.Context(), who("1")), access.ErrRefused, "her session ends, too")
	require.NoError(t, s.Check(t.Context(), who("2")))

	signedInEarlier()
	now.advance(SignInLifetime)
	signIn(t, s, who("1"))
	require.False(t, works(earlier), "it had ended before, and may be anybody's")
	require.True(t, works(first))
}

// A session signed out on one registry is refused by all registries, and users cannot fill the
// storage by signing out repeatedly.
func TestSignOut(t *testing.T) {
	list, now := registries(t, kvtest.NewMem(1, 2, 3), 2, Options{})
	session := func(i int) access.Session {
		return access.Session{User: "alice", ID: fmt.Sprint(i), Expires: began.Add(access.SessionLifetime + time.Duration(i)*time.Second)}
	}
	ended := func(s access.Session) bool {
		a, err := list[0].SignedOut(t.Context(), s)
		require.NoError(t, err)
		b, err := list[1].SignedOut(t.Context(), s)
		require.NoError(t, err)
		require.Equal(t, a, b)
		return a
	}
	require.False(t, ended(session(1)))
	require.NoError(t, list[0].SignOut(t.Context(), session(1)))
	require.True(t, ended(session(1)))
	require.False(t, ended(session(0)))
	require.False(t, ended(access.Session{User: "bob", ID: "1", Expires: session(1).Expires}))

	for i := range 2 * maxSignOuts {
		require.NoError(t, list[i%2].SignOut(t.Context(), session(i+2)))
	}
	for i := range 2*maxSignOuts + 2 {
		require.True(t, ended(session(i)), i)
	}
	require.False(t, ended(session(2*maxSignOuts+2)))
	rec, err := list[0].records.Read(t.Context(), "signout:alice")
	require.NoError(t, err)
	o, err := parseSignOuts("alice", rec)
	require.NoError(t, err)
	require.Len(t, o.Sessions, maxSignOuts)
	now.advance(access.SessionLifetime + time.Hour)
	last := session(0)
	last.Expires = now.now().Add(access.SessionLifetime)
	require.NoError(t, list[0].SignOut(t.Context(), last))
	rec, err = list[0].records.Read(t.Context(), "signout:alice")
	require.NoError(t, err)
	o, err = parseSignOuts("alice", rec)
	require.NoError(t, err)
	require.Len(t, o.Sessions, 1, "all other sessions have expired")
}

// Expired tokens are eventually removed from the storage.
func TestExpiredTokensAreRemoved(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	list, now := registries(t, groups, 1, Options{})
	s := list[0]
	s.cleanup.last = now.now() // A cleanup in the background could be halfway through a removal at the end.
	for i := range 3 {
		_, _, err := s.Create(t.Context(), Token{For: robot("ci"), Expires: now.now().Add(time.Duration(i+1) * time.Hour)})
		require.NoError(t, err)
	}
	_, lasting, err := s.Create(t.Context(), Token{For: robot("lasting")})
	require.NoError(t, err)
	require.NoError(t, s.records.Append(t.Context(), tokensList, format.Add("0123456789abcdef", 1)), "its creation was interrupted")
	now.advance(2*time.Hour + expiredRetention)
	s.PauseCleanupWhile(func(context.Context) bool { return true })
	require.NoError(t, s.removeExpired(t.Context()))
	kept, err := s.records.List(t.Context(), tokensList)
	require.NoError(t, err)
	require.Equal(t, 5, kept.Len())
	s.PauseCleanupWhile(func(context.Context) bool { return false })
	require.NoError(t, s.removeExpired(t.Context()))
	all, err := s.List(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 2)
	_, err = s.Login(t.Context(), "", lasting)
	require.NoError(t, err)
	log, err := s.records.List(t.Context(), tokensList)
	require.NoError(t, err)
	require.Equal(t, 2, log.Len())
}

// If the storage is unavailable, a token cannot be checked. That is an error, not an authentication
// failure.
func TestStorageUnavailable(t *testing.T) {
	groups := kvtest.NewMem(1, 2, 3)
	list, now := registries(t, groups, 1, Options{})
	_, secret, err := list[0].Create(t.Context(), Token{For: robot("ci")})
	require.NoError(t, err)
	groups.SetDown(1, true)
	_, err = list[0].Login(t.Context(), "", secret)
	require.NoError(t, err, "an unreachable minority is tolerated")
	groups.SetDown(2, true)
	now.advance(cacheLifetime)
	_, err = list[0].Login(t.Context(), "", secret)
	require.Error(t, err)
	require.NotErrorIs(t, err, access.ErrRefused)
	require.NotErrorIs(t, err, access.ErrUnknown)
}

// A revoked token stays revoked, even if writes are lost and clients use the token concurrently.
func TestRevokedStaysRevoked(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			groups := kvtest.NewMem(1, 2, 3)
			list, now := registries(t, groups, 3, Options{})
			_, secret, err := list[0].Create(t.Context(), Token{For: robot("ci")})
			require.NoError(t, err)
			var mu sync.Mutex
			r := rand.New(rand.NewPCG(seed, 1))
			lost := errors.New("lost")
			groups.SetFaults(func(group uint32, op, _ string) (before, after error) {
				mu.Lock()
				defer mu.Unlock()
				if group != uint32(seed%3)+1 || op != "write" { // only writes to one group are lost
					return nil, nil
				}
				switch r.IntN(3) {
				case 0:
					return lost, nil
				case 1:
					return nil, lost
				}
				return nil, nil
			}, nil)
			var users sync.WaitGroup
			for _, s := range list {
				users.Go(func() {
					for range 5 {
						_, _ = s.Login(t.Context(), "", secret) // records the last use
					}
				})
			}
			_, err = list[seed%3].Revoke(t.Context(), secret)
			require.NoError(t, err)
			users.Wait()
			now.advance(cacheLifetime)
			for _, s := range list {
				_, err := s.Login(t.Context(), "", secret)
				require.ErrorIs(t, err, access.ErrRefused)
			}
		})
	}
}

func FuzzStoredToken(f *testing.F) {
	f.Add([]byte(`{"version":1,"hash":"x","for":"robot:ci","expires":"2027-11-30T12:00:00Z"}`))
	f.Add([]byte(`{}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		token, err := parseToken("0123456789abcdef", &format.Record{Inline: body})
		if err != nil {
			require.ErrorIs(t, err, errUnreadable)
			return
		}
		again, err := token.encode(token.hash)
		require.NoError(t, err)
		require.True(t, json.Valid(again))
	})
}

func TestRobotOfRemovedCreatorIsReported(t *testing.T) {
	onlyAnn := func(_ context.Context, id access.Identity) error {
		if id.Name != "ann" {
			return access.ErrUnknown
		}
		return nil
	}
	list, _ := registries(t, kvtest.NewMem(1), 1, Options{Check: onlyAnn})
	for _, creator := range []string{"", ByCommand, "ann", "bob"} {
		_, _, err := list[0].Create(t.Context(), Token{For: robot("ci"), By: creator})
		require.NoError(t, err)
		notices, err := list[0].RemovedCreatorNotices(t.Context())
		require.NoError(t, err)
		require.Equal(t, creator == "bob", len(notices) > 0, creator)
	}
}
