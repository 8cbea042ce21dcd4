package tokens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Token describes a token, without its secret.
type Token struct {
	ID string
	// Name is an optional label, such as "laptop".
	Name string
	// For is the token's owner: a robot, a local user, or a user of an OIDC issuer. In the last
	// case, it includes the user's groups as the issuer reported them.
	For policy.User
	// OwnerCredential identifies the owner's password or OIDC identity at the time when the token
	// was created (see access.Identity.Credential). The token becomes invalid if the password
	// changes, or if the user name passes to a different person.
	//
	// The field is empty for robots, and in tokens from older versions of the program. For those
	// older tokens, the Store checks only that the owner's name still exists.
	OwnerCredential string
	// SignIn ties the token to its owner's last sign-in with an OIDC issuer. The token then expires
	// SignInLifetime after that sign-in, and has the groups that the issuer reported at that time.
	SignIn bool
	// Limits restricts the token to certain repositories and actions. If it is nil, only the access
	// rules restrict the token.
	Limits  *access.Limits
	Created time.Time
	By      string // creator; "" if unknown
	Creator Role   // the creator's role, if a robot's token was created on the web page
	// Expires is when the token expires. It is zero if the token has no fixed expiry. Even then, a
	// token with SignIn set expires SignInLifetime after its owner's last sign-in.
	Expires time.Time
	Used    time.Time // the day of the last use, in UTC; zero if the token was never used
	// Ended is true if the token has expired, or if its owner was removed or has a new password.
	// Only List sets it.
	Ended bool

	robot         teams.RobotID // zero unless the owner is a team's robot
	groupsProblem string        // the access.Identity.GroupsProblem of the owner's last sign-in
	isNarrowed    bool          // a later sign-in has limited the groups of an exchanged token
	awaitsSignIn  bool          // the token has ended, but a sign-in would renew it; only List sets it
}

// ByCommand is the value of Token.By for a token that the command "token create" has created.
const ByCommand = "(token create)"

// Role says whether the creator of a robot's token acted as an administrator or as a manager of
// that robot. It is "" for other tokens, and for tokens that older versions of the program created.
type Role string

// These are the values of Role. They are written to the storage, so they must not change.
const (
	Administrator Role = "admin"
	Manager       Role = "manager" // a user whom policy.robots lets manage the robot
)

// SignInLifetime is how long a token with Token.SignIn set stays valid after its owner's last
// sign-in with an OIDC issuer.
const SignInLifetime = 30 * 24 * time.Hour

var (
	// ErrInvalid is returned if the data for a token or a sign-in is invalid, and cannot be stored.
	ErrInvalid = errors.New("invalid token")
	// These errors wrap ErrInvalid, and tell which part of a new token is at fault.
	ErrInvalidOwner        = fmt.Errorf("%w", ErrInvalid)
	ErrInvalidName         = fmt.Errorf("%w", ErrInvalid)
	ErrInvalidRepositories = fmt.Errorf("%w", ErrInvalid)
	ErrInvalidActions      = fmt.Errorf("%w", ErrInvalid)
	ErrInvalidLifetime     = fmt.Errorf("%w", ErrInvalid)
	// ErrTokenUnknown is returned if no token has the requested ID or secret.
	ErrTokenUnknown = errors.New("no such token")
)

// Options configure a Store; the zero value of each field is its default.
type Options struct {
	// Check returns an error unless the owner of a token still exists and still has the same
	// credential. It is not called for robots. By default, every owner is valid.
	Check func(ctx context.Context, id access.Identity) error
	// Removed reports whether the owner of a token has been removed. since is the token's creation
	// time, when the user is known to have existed. The Store revokes the tokens of a removed user,
	// so that a new user with the same name does not inherit them. Removed may be nil.
	Removed func(user string, since time.Time) bool
	// Users gives the tokens of accounts their current groups in the results of Create and List.
	// It may be nil.
	Users *access.Users
	// Rules returns the current rules, which say which teams are active. By default, none are.
	Rules func() *policy.Access
	// ReadOnly disables the writes that the Store makes on its own: recording a token's last use,
	// removing expired tokens, and revoking the tokens of removed users.
	ReadOnly bool
	// Logger receives messages for the operator. By default they are discarded.
	Logger *slog.Logger
	// Now is the wall clock; default time.Now.
	Now func() time.Time
}

// Store stores tokens. It implements access.Source and is safe for concurrent use; any number of
// Stores, in any number of processes, may share the same storage.
type Store struct {
	opt     Options
	records *store.Records
	teams   *teams.Store
	uses    *lastuse.List
	cache   cache
	saved   store.RecordSet
	reading singleflight.Group // merges concurrent reads of the same token ID
	cleanup cleanup
	// presented holds the IDs of the tokens that clients have sent after their expiry.
	presented sync.Map
	// refused holds the IDs of the existing tokens that were invalid when a client sent them.
	refused  sync.Map
	withheld func(id string) bool // may be nil; see Withhold
}

// New returns a Store that keeps its tokens in the given record store.
func New(records *store.Records, opt Options) *Store {
	if opt.Check == nil {
		opt.Check = func(context.Context, access.Identity) error { return nil }
	}
	if opt.Removed == nil {
		opt.Removed = func(string, time.Time) bool { return false }
	}
	if opt.Rules == nil {
		opt.Rules = func() *policy.Access { return nil }
	}
	if opt.Logger == nil {
		opt.Logger = slog.New(slog.DiscardHandler)
	}
	if opt.Now == nil {
		opt.Now = time.Now
	}
	return &Store{opt: opt, records: records, teams: teams.New(records), uses: lastuse.New(records, usesList)}
}

// maxName is the maximum length in bytes of the name of a token's owner. The name must fit into the
// token's entry in tokensList.
const maxName = format.MaxEntryValue

// maxLabel limits Token.Name, in bytes.
const maxLabel = 100

func (t *Token) check(now time.Time) error {
	bad := func(part error, format string, args ...any) error {
		return fmt.Errorf("%w: %s", part, fmt.Sprintf(format, args...))
	}
	name := t.For.Name
	switch {
	case name == "":
		return bad(ErrInvalidOwner, "it has no owner")
	case len(name) > maxName:
		return bad(ErrInvalidOwner, "its owner's name has %d bytes; the maximum is %d", len(name), maxName)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return bad(ErrInvalidOwner, "its owner's name has unprintable characters")
	case len(t.Name) > maxLabel || !utf8.ValidString(t.Name) || strings.ContainsFunc(t.Name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return bad(ErrInvalidName, "its name is longer than %d bytes, or has unprintable characters", maxLabel)
	case !t.Expires.IsZero() && !t.Expires.After(now):
		return bad(ErrInvalidLifetime, "it would have expired at %s", t.Expires.UTC().Format(time.RFC3339))
	}
	if t.Limits == nil {
		return nil
	}
	for _, pattern := range t.Limits.Repositories {
		if err := policy.CheckRepositories(pattern); err != nil {
			return bad(ErrInvalidRepositories, "pattern %q: %s", pattern, err)
		}
	}
	for _, a := range t.Limits.Actions {
		if !slices.Contains(Actions, a) {
			return bad(ErrInvalidActions, "unknown action %q; expected some of %v", a, Actions)
		}
	}
	return nil
}

// Actions are the possible values of Limits.Actions.
var Actions = []policy.Action{policy.Pull, policy.Push, policy.Delete, policy.Admin, policy.Scan, policy.Report, policy.Audit}

// Create creates a token and returns it with its secret, which cannot be recovered later. It sets
// the fields ID and Created. It fails with ErrInvalid if the requested token is invalid.
func (s *Store) Create(ctx context.Context, t Token) (Token, string, error) {
	now := s.opt.Now()
	if err := t.check(now); err != nil {
		return t, "", err
	}
	if policy.IsTeamRobot(t.For.Name) {
		if err := s.bindToTeam(ctx, &t, now); err != nil {
			return t, "", err
		}
	}
	secret := newSecret()
	id, hash := hashOf(secret)
	t.ID = id
	t.Created = now.UTC().Truncate(time.Second)
	t.Used = time.Time{}
	if !t.Expires.IsZero() {
		t.Expires = t.Expires.UTC().Truncate(time.Second)
	}
	body, err := t.encode(hash)
	if err != nil {
		return t, "", err
	}
	ctx, cancel := s.records.Detach(ctx)
	defer cancel()
	// Add the list entry before the token's record, so that every stored token is in the list.
	entry := format.Add(id, s.records.Now())
	entry.Value = []byte(t.For.Name)
	if !t.Expires.IsZero() {
		entry.Size = uint64(t.Expires.Unix())
	}
	if err := s.records.Append(ctx, tokensList, entry); err != nil {
		return t, "", err
	}
	name := tokenPrefix + id
	err = s.records.Retry(ctx, "create", name, func(ts format.Timestamp) error {
		return s.records.Write(ctx, &format.Record{State: format.StateLive, Timestamp: ts, Mtime: ts, Name: name, Inline: body})
	})
	if err != nil {
		return t, "", err
	}
	s.cache.invalidate(id) // The cache may say that the token does not exist.
	s.scheduleCleanup()
	s.addGroups(ctx, &t)
	return t, secret, nil
}

// addGroups gives a token the owner's stored groups and teams, if they can be read. They only
// serve reports, because each request looks them up again.
func (s *Store) addGroups(ctx context.Context, t *Token) {
	t.For, _ = s.opt.Users.WithGroups(ctx, t.For)
	if !s.opt.Rules().HasTeams() {
		return
	}
	if recent, err := s.teams.Recent(ctx); err == nil {
		t.For.TeamSource = recent
	}
}

// maxConcurrentReads limits how many tokens List reads concurrently.
const maxConcurrentReads = 16

// List returns all tokens, sorted by owner and age. It omits tokens that expired more than a week
// ago, unless ExpiredInUse returns them, or they await a sign-in after a restore. If some tokens
// cannot be read, it returns the remaining tokens and an error.
func (s *Store) List(ctx context.Context) ([]Token, error) {
	return s.ListOf(ctx, anyOwner)
}

func anyOwner(string) bool { return true }

// ListOf is like List, but reads only the tokens of the selected owners.
func (s *Store) ListOf(ctx context.Context, selected func(owner string) bool) ([]Token, error) {
	all, err := s.listAll(ctx, selected)
	isForgotten := func(t Token) bool { return t.pastRetention(s.opt.Now()) && !t.awaitsSignIn && !s.isNeeded(t, all) }
	return slices.DeleteFunc(slices.Clone(all), isForgotten), err
}

// listAll is like ListOf, but includes the tokens that expired long ago.
func (s *Store) listAll(ctx context.Context, selected func(owner string) bool) ([]Token, error) {
	list, err := s.records.List(ctx, tokensList)
	if err != nil {
		return nil, err
	}
	lastUse, err := s.uses.Read(ctx)
	if err != nil {
		return nil, err
	}
	var ids []string
	for e := range list.All() {
		if selected(string(e.Value)) {
			ids = append(ids, e.Name)
		}
	}
	found, unreadable := make([]*known, len(ids)), make([]error, len(ids))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentReads)
	for i, id := range ids {
		g.Go(func() error {
			t, err := s.read(gctx, id)
			if errors.Is(err, errUnreadable) {
				unreadable[i] = err
				return nil
			}
			if err != nil {
				return err
			}
			if t == nil {
				return nil
			}
			// If the owner cannot be checked, for example because the htpasswd file is unreadable,
			// list the token anyway.
			if why, err := s.whyInvalid(gctx, &t.Token); err == nil {
				t.Ended = why != ""
			}
			entry, _ := list.Get(id)
			t.awaitsSignIn = t.Ended && s.awaitsSignIn(&t.Token, entry)
			s.addGroups(gctx, &t.Token)
			found[i] = t
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	tokens := make([]Token, 0, len(found))
	for _, t := range found {
		if t != nil {
			t.Used = lastUse(t.ID)
			tokens = append(tokens, t.Token)
		}
	}
	slices.SortFunc(tokens, func(a, b Token) int {
		return cmp.Or(cmp.Compare(a.For.Name, b.For.Name), a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	return tokens, errors.Join(unreadable...)
}

// Revoke revokes the token with the given ID or secret, and returns the token. All registries
// refuse the token within seconds. Revoke fails with ErrTokenUnknown if there is no such token.
func (s *Store) Revoke(ctx context.Context, idOrSecret string) (Token, error) {
	id := IDOf(idOrSecret)
	t, err := s.remove(ctx, id)
	switch {
	case err != nil:
		return Token{}, err
	case t == nil && id != idOrSecret:
		return Token{}, fmt.Errorf("%w: this secret was revoked, or belongs to another registry", ErrTokenUnknown)
	// Do not quote a mistyped secret in the error, because most of its characters may be correct.
	case t == nil && strings.Contains(id, secretPrefix):
		return Token{}, fmt.Errorf("%w: this secret is incomplete or mistyped", ErrTokenUnknown)
	case t == nil:
		return Token{}, fmt.Errorf("%w: %s", ErrTokenUnknown, id)
	}
	return *t, nil
}

// remove removes a token and returns it. It returns nil if the token does not exist.
func (s *Store) remove(ctx context.Context, id string) (removed *Token, err error) {
	if !isID(id) {
		return nil, nil
	}
	ctx, cancel := s.records.Detach(kv.UseReserve(ctx)) // UseReserve lets a revocation succeed on a full disk.
	defer cancel()
	name := tokenPrefix + id
	err = s.records.Retry(ctx, "revoke", name, func(format.Timestamp) error {
		rec, err := s.records.Read(ctx, name)
		if err != nil {
			return err
		}
		if !mayExist(rec) {
			return nil
		}
		ts := s.records.Now() // The tombstone wins, because this timestamp is later than that of rec.
		removed = &Token{ID: id}
		if t, err := parseToken(id, rec); err == nil { // even an unreadable token can be revoked
			removed = &t.Token
		}
		if err := s.recordRevocation(ctx, removed); err != nil {
			return err
		}
		return s.records.Write(ctx, &format.Record{State: format.StateTombstone, Timestamp: ts, Mtime: ts, Name: name})
	})
	s.cache.invalidate(id)
	if err != nil {
		return nil, err
	}
	if removed == nil {
		return nil, nil
	}
	// The token is now revoked, and the remaining steps are only cleanup. If dropping the list
	// entry fails, removeExpired drops it later.
	if err := errors.Join(s.records.Append(ctx, tokensList, format.Drop(id, s.records.Now())), s.records.ExpireTombstone(ctx, name)); err != nil {
		s.opt.Logger.Warn("cannot remove a revoked token from the list yet", "token", id, "error", err)
	}
	return removed, nil
}

func isID(s string) bool {
	return len(s) == idLength && strings.Trim(s, "0123456789abcdef") == ""
}
