package tokens

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// directory lists the issuer's groups. Each may push to the repository with its name, except for
// the first, which administers the registry.
var directory = []string{"admins", "bank", "shop"}

// promisedDelay is how long a change of groups may take to reach every machine.
const promisedDelay = 10 * time.Second

type credentialKind string

const (
	personalToken  credentialKind = "personal token"
	exchangedToken credentialKind = "exchanged token"
	bearerToken    credentialKind = "bearer token"
	webSession     credentialKind = "session"
)

type credential struct {
	kind   credentialKind
	secret string
	owner  access.Identity // as at the credential's creation
	// needsSignIn is true for a personal token and for what was derived from it.
	needsSignIn bool
	// isExchanged is the same for an exchanged token.
	isExchanged bool
}

type machine struct {
	*access.Authorizer
	tokens *Store
}

// company is a registry on two machines, with the truth about its sign-ins.
type company struct {
	t        *testing.T
	disk     *kvtest.Mem
	secret   string
	machines [2]machine
	// staleFor plants a bug: credentials with this prefix keep the groups that they began with.
	staleFor string

	latest      map[string]access.Identity // by user name
	credentials []credential
}

func newCompany(t *testing.T, staleFor string) *company {
	c := &company{t: t, staleFor: staleFor}
	c.startEmpty()
	t.Cleanup(func() {
		c.stop(0)
		c.stop(1)
	})
	return c
}

func (c *company) startEmpty() {
	c.disk = kvtest.NewMem(1)
	c.secret = newSecret()
	c.latest = make(map[string]access.Identity)
	c.restart(0)
	c.restart(1)
}

func (c *company) stop(i int) {
	if s := c.machines[i].tokens; s != nil {
		require.NoError(c.t, s.records.Close())
	}
}

func (c *company) restart(i int) {
	c.stop(i)
	records, err := store.New(c.disk, store.Options{})
	require.NoError(c.t, err)
	rules := &policy.Access{Rules: []policy.AccessRule{{Name: "admins", Admin: []string{"group:company:admins"}}}}
	for _, group := range directory[1:] {
		rules.Rules = append(rules.Rules, policy.AccessRule{Name: group, Repositories: policy.Patterns{group}, Push: []string{"group:company:" + group}})
	}
	s := plantedSignIns{New(records, Options{}), c.staleFor}
	c.machines[i] = machine{tokens: s.Store, Authorizer: access.New(access.Options{
		Rules: rules, Sources: []access.Source{s}, SignIns: s, SignOuts: s, Logger: slog.New(slog.DiscardHandler),
		Secret: func(context.Context) ([]byte, error) { return []byte(c.secret), nil },
		Client: func(r *http.Request) string { return r.RemoteAddr },
		ID:     func(*http.Request) string { return "" },
	})}
}

type plantedSignIns struct {
	*Store
	staleFor string
}

func (p plantedSignIns) Login(ctx context.Context, user, password string) (access.Identity, error) {
	id, err := p.Store.Login(ctx, user, password)
	id.FollowsSignIn = id.FollowsSignIn && p.staleFor != access.TokenPrefix
	return id, err
}

func (p plantedSignIns) WithGroups(ctx context.Context, id access.Identity) (access.Identity, error) {
	if p.staleFor != "" && strings.HasPrefix(id.Credential, p.staleFor) {
		return id, nil
	}
	return p.Store.WithGroups(ctx, id)
}

func person(name, subject string, groups ...string) access.Identity {
	id := access.Identity{User: policy.User{Name: "company:" + name}, Credential: access.PersonOf("company", name+subject), FollowsSignIn: true}
	for _, group := range groups {
		id.Groups = append(id.Groups, "company:"+group)
	}
	return id
}

// signIn signs a person in, and collects every kind of credential that follows from that.
func (c *company) signIn(m machine, who access.Identity) {
	ctx := c.t.Context()
	signIn(c.t, m.tokens, who)
	c.latest[who.Name] = who
	add := func(kind credentialKind, secret string, needsSignIn bool, err error) {
		require.NoError(c.t, err)
		c.credentials = append(c.credentials, credential{kind, secret, who, needsSignIn, kind != webSession && !needsSignIn})
	}
	id := who
	id.FollowsSignIn = c.staleFor != access.PersonPrefix // That planted bug needs groups in the session.
	session, err := m.Session(ctx, id)
	add(webSession, session, false, err)
	_, password, err := m.tokens.Create(ctx, Token{For: who.User, OwnerCredential: who.Credential, SignIn: true})
	add(personalToken, password, true, err)
	_, session, err = m.SignIn(httptest.NewRequest(http.MethodPost, "/ui/login", nil), "token", password)
	add(webSession, session, true, err)
	add(bearerToken, c.bearerFor(m, password), true, nil)
	_, exchanged, err := m.tokens.Create(ctx, Token{For: who.User, Expires: time.Now().Add(time.Hour)})
	add(exchangedToken, exchanged, false, err)
	add(bearerToken, c.bearerFor(m, exchanged), false, nil)
}

func (c *company) bearerFor(m machine, password string) string {
	r := httptest.NewRequest(http.MethodGet, "/v2/token?scope=repository:bank:push&scope=repository:shop:push", nil)
	r.SetBasicAuth("token", password)
	w := httptest.NewRecorder()
	m.ServeHTTP(w, r)
	var response struct{ Token string }
	require.Equal(c.t, http.StatusOK, w.Code, w.Body)
	require.NoError(c.t, json.Unmarshal(w.Body.Bytes(), &response))
	return response.Token
}

// recoverFromBackup replaces the storage with a backup, which has the tokens, but neither the
// sign-ins nor the key of the sessions and the bearer tokens.
func (c *company) recoverFromBackup() {
	var saved [][]byte
	require.NoError(c.t, c.machines[0].tokens.Save(c.t.Context(), func(b []byte) error {
		saved = append(saved, b)
		return nil
	}))
	c.startEmpty()
	for _, b := range saved {
		_, err := c.machines[0].tokens.Restore(c.t.Context(), b)
		require.NoError(c.t, err)
	}
	for i, cred := range c.credentials {
		if cred.kind == webSession || cred.kind == bearerToken {
			c.credentials[i].owner = access.Identity{}
		}
	}
}

// remove is "user rm". A credential without an owner must never work again.
func (c *company) remove(m machine, name string) {
	require.NoError(c.t, m.tokens.LockOut(c.t.Context(), name))
	for i, cred := range c.credentials {
		if cred.owner.Name == name {
			c.credentials[i].owner = access.Identity{}
		}
	}
	time.Sleep(time.Second) // The removal also ends the sessions that begin in the same second.
}

func (c *company) loseSignIn(m machine, name string) {
	_, err := m.tokens.lastSignIn(c.t.Context(), name) // The read advances the clock.
	require.NoError(c.t, err)
	ts := m.tokens.records.Now()
	require.NoError(c.t, m.tokens.records.Write(c.t.Context(), &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: signInPrefix + name}))
	delete(c.latest, name)
}

// These outcomes stand in for the groups of a credential that does not log in.
const (
	refused     = "refused"
	unavailable = "unavailable"
)

// expected returns the groups that a credential must have, or else refused.
func (c *company) expected(cred credential) string {
	latest, isRecorded := c.latest[cred.owner.Name]
	switch {
	case cred.owner.Name == "":
		return refused
	case cred.isExchanged:
		isRemoved := func(group string) bool { return isRecorded && !slices.Contains(latest.Groups, group) }
		return fmt.Sprint(slices.DeleteFunc(slices.Clone(cred.owner.Groups), isRemoved))
	case latest.Credential == cred.owner.Credential:
		return fmt.Sprint(latest.Groups)
	case isRecorded, cred.needsSignIn:
		return refused
	}
	return "[]"
}

// observed derives the groups of a credential from the permissions that it gets.
func (m machine) observed(ctx context.Context, cred credential) string {
	var groups []string
	for _, group := range directory {
		isGranted, err := m.grants(ctx, cred, group)
		_, isRefusal := errors.AsType[*api.Refusal](err)
		switch {
		case isRefusal, err != nil && cred.kind == webSession && !errors.Is(err, access.ErrSessionUnchecked):
			return refused
		case err != nil:
			return unavailable
		case isGranted:
			groups = append(groups, "company:"+group)
		}
	}
	return fmt.Sprint(groups)
}

// grants reports whether a credential has the permission of a group.
func (m machine) grants(ctx context.Context, cred credential, group string) (bool, error) {
	if cred.kind == webSession {
		id, err := m.SignedIn(ctx, cred.secret)
		_, isGranted := m.May(id, group, policy.Push)
		if group == "admins" {
			_, isGranted = m.May(id, "", policy.Admin)
		}
		return isGranted, err
	}
	r := httptest.NewRequestWithContext(ctx, http.MethodPut, "/v2/", nil)
	r.SetBasicAuth("token", cred.secret)
	if cred.kind == bearerToken {
		r.Header.Set("Authorization", "Bearer "+cred.secret)
	}
	if group == "admins" {
		grant, err := m.Authorize(r, nil)
		return grant.Admin, err
	}
	_, err := m.Authorize(r, []api.Access{{Type: "repository", Name: group, Action: "push"}})
	if refusal, ok := errors.AsType[*api.Refusal](err); ok && refusal.Status == http.StatusForbidden {
		return false, nil
	}
	return err == nil, err
}

// compare waits for promisedDelay, and then tries every credential on both machines.
func (c *company) compare(isDown bool) error {
	time.Sleep(promisedDelay)
	for _, cred := range c.credentials {
		want := c.expected(cred)
		if isDown && want == refused {
			continue // Some refusals need no storage.
		}
		if isDown {
			want = unavailable
		}
		for i, m := range c.machines {
			if got := m.observed(c.t.Context(), cred); got != want {
				return fmt.Errorf("machine %d: a %s of %q has %s instead of %s", i, cred.kind, cred.owner.Name, got, want)
			}
		}
	}
	return nil
}

// play returns the first difference from the truth in a random history.
func (c *company) play(seed uint64) error {
	random := rand.New(rand.NewPCG(seed, 0))
	for range 20 {
		i := random.IntN(len(c.machines))
		groups := slices.DeleteFunc(slices.Clone(directory), func(string) bool { return random.IntN(2) == 0 })
		who := person([]string{"ann", "bob"}[random.IntN(2)], []string{"", "", "", "'s successor"}[random.IntN(4)], groups...)
		isDown := false
		switch random.IntN(12) {
		case 0:
			c.remove(c.machines[i], who.Name)
		case 1:
			c.recoverFromBackup()
		case 2:
			c.loseSignIn(c.machines[i], who.Name)
		case 3:
			isDown = true
		case 4, 5:
			c.restart(i)
		default:
			c.signIn(c.machines[i], who)
		}
		c.disk.SetDown(1, isDown)
		if err := c.compare(isDown); err != nil { // This also fills the caches for the next step.
			return err
		}
		c.disk.SetDown(1, false)
	}
	return nil
}

func TestModelOfSignIns(t *testing.T) {
	longtest.Skip(t)
	for seed := range seedtest.Range(t, 1, 5) {
		synctest.Test(t, func(t *testing.T) { require.NoError(t, newCompany(t, "").play(seed)) })
	}
}

func TestModelOfSignInsFindsPlantedBugs(t *testing.T) {
	longtest.Skip(t)
	for prefix, victim := range map[string]string{access.TokenPrefix: "a personal token", access.PersonPrefix: "a session"} {
		synctest.Test(t, func(t *testing.T) { require.ErrorContains(t, newCompany(t, prefix).play(1), victim) })
	}
}

// The comparison is with a machine that takes the groups from the bearer token.
func TestGroupsCostABearerTokenNoRead(t *testing.T) {
	countReads := func(staleFor string) (reads int64) {
		synctest.Test(t, func(t *testing.T) {
			c := newCompany(t, staleFor)
			c.signIn(c.machines[0], person("ann", "", "shop"))
			bearer := c.credentials[slices.IndexFunc(c.credentials, func(cred credential) bool { return cred.kind == bearerToken })]
			var count atomic.Int64
			c.disk.SetFaults(func(_ uint32, _, key string) (before, after error) {
				if strings.Contains(key, signInPrefix) || strings.Contains(key, tokenPrefix) {
					count.Add(1)
				}
				return nil, nil
			}, nil)
			for range 200 {
				require.Equal(t, "[company:shop]", c.machines[1].observed(t.Context(), bearer))
				time.Sleep(cacheLifetime / 50)
			}
			reads = count.Load()
		})
		return reads
	}
	require.EqualValues(t, 8, countReads(""), "the token and the sign-in, in each of four intervals")
	require.EqualValues(t, 8, countReads(access.TokenPrefix))
}

func TestNoHeaderGrowsWithTheDirectory(t *testing.T) {
	c := newCompany(t, "")
	groups := []string{"shop"}
	for i := range 1000 { // These names need storedSignIn.PackedGroups.
		groups = append(groups, fmt.Sprintf("CN=%016x-%d,OU=Projects,OU=Groups,DC=corp,DC=example,DC=com", rand.Uint64(), i))
	}
	ann := person("ann", "", groups...)
	m := c.machines[0]
	signIn(t, m.tokens, ann)
	session, err := m.Session(t.Context(), ann)
	require.NoError(t, err)
	_, password, err := m.tokens.Create(t.Context(), Token{For: ann.User, OwnerCredential: ann.Credential, SignIn: true})
	require.NoError(t, err)
	for _, cred := range []credential{{kind: webSession, secret: session}, {kind: bearerToken, secret: c.bearerFor(m, password)}} {
		require.Less(t, len(cred.secret), 600, cred.kind)
		require.Equal(t, "[company:shop]", c.machines[1].observed(t.Context(), cred), cred.kind)
	}

	for range 5000 {
		ann.Groups = append(ann.Groups, newSecret())
	}
	changes, err := m.tokens.SignedIn(t.Context(), ann)
	require.ErrorIs(t, err, ErrTooManyGroups)
	require.Len(t, changes.Removed, len(groups), "the earlier groups do not outlast the refusal")
	shown, err := m.tokens.WithGroups(t.Context(), ann)
	require.NoError(t, err)
	require.Contains(t, shown.GroupsProblem, "too many groups", "the Tokens page shows this")
}
