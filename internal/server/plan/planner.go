package plan

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

const (
	// Timeout limits the duration of Planner.Plan.
	Timeout = 10 * time.Minute
	// maxWait limits how long a plan waits for earlier ones.
	maxWait = 30 * time.Second
)

var (
	// ErrBusy means that another plan did not finish in time.
	ErrBusy = errors.New("the registry is computing another plan; try again in a moment")
	// ErrTooLarge means that a plan needs more time or memory than it may use.
	ErrTooLarge = errors.New("the plan exceeds the registry's limit of time or memory; preview fewer changed rules at a time")
)

// InvalidError means that a registry would refuse the proposal. It has one line for each mistake.
type InvalidError struct{ error }

// Options connect a Planner to the registry. All fields except Users are required.
type Options struct {
	Settings  *config.Settings // the settings with which the registry started
	Images    *images.Store    // also provides the current policy
	PullRules *pullrules.Checker
	Tokens    *tokens.Store
	Users     *access.Users
}

// Planner computes one plan at a time, because the preview of retention keeps its deletions in
// memory. It is safe for concurrent use.
type Planner struct {
	opt  Options
	busy ctxlock.Mutex
}

// New returns a Planner. It does no I/O.
func New(opt Options) *Planner { return &Planner{opt: opt, busy: ctxlock.New()} }

// Request asks for a plan.
type Request struct {
	// Proposal is a config.Proposal.Text.
	Proposal string
	// Files holds the contents of the files that the proposal names, by their configuration key,
	// such as signatures[0].file. A file that the registry has already loaded is optional.
	Files map[string][]byte
	// MayPull reports whether the plan may name a repository and its images.
	MayPull func(repository string) bool
}

// side is one of the two policies, with the code that enforces it.
type side struct {
	rules       *policy.Rules
	trust       *signature.TrustStore
	permissions access.Permissions
	checker     *pullrules.Checker
	accounts    []policy.User // set by listClients
}

func (p *Planner) newSide(rules *policy.Rules, trust *signature.TrustStore) side {
	return side{
		rules: rules, trust: trust, checker: p.opt.PullRules.Fork(rules, trust),
		permissions: access.Permissions{Rules: rules.Access, NoLogins: p.opt.Settings.Config.Auth.Type() == ""},
	}
}

// comparison holds the state of one plan.
type comparison struct {
	Options
	builder
	current, proposed side
	repositories      []string
	clients           []client
	accessDiffers     bool
	unknownSigners    []string                 // the entries of the signatures section whose files are unknown
	edited            map[policy.RuleID]string // the result of editedRules
	shown             map[policy.RuleID]bool   // the rules whose effect a change shows
	skips             store.Skips
}

// Plan compares a proposal with the current policy, and changes nothing. It fails with an
// InvalidError, ErrBusy, ErrTooLarge, or an error of the storage.
func (p *Planner) Plan(ctx context.Context, r Request) (*Plan, error) {
	proposed, err := p.opt.Settings.Propose(r.Proposal)
	if err != nil {
		return nil, InvalidError{err}
	}
	c := &comparison{Options: p.opt, builder: builder{mayPull: r.MayPull, changes: make(map[Subject]*Change)}}
	c.plan = Plan{Changes: []Change{}, NotChecked: []string{}, Complete: true, Warnings: append([]string{}, proposed.Warnings...)}
	trust, err := c.proposedTrust(proposed.Signatures, r.Files)
	if err != nil {
		return nil, InvalidError{err}
	}

	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	waiting, stopWaiting := context.WithTimeout(ctx, maxWait)
	defer stopWaiting()
	if p.busy.LockContext(waiting) != nil {
		return nil, ErrBusy
	}
	defer p.busy.Unlock()

	c.current = p.newSide(p.opt.Images.Rules(), p.opt.PullRules.Trust())
	if after := proposed.Policy.Access; c.current.rules.Access.HasAccounts() && after != nil && !after.HasAccounts() {
		// The file may hold only a policy.
		after.Accounts = c.current.rules.Access.Accounts
		c.notChecked("turning off auth.accounts, which the file lacks")
	}
	c.proposed = p.newSide(proposed.Policy.WithTeams(c.current.rules.OfTeams()), trust)
	err = c.run(ctx)
	switch {
	case err == nil:
		return c.finish(p.opt.Images.Now()), nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded), errors.Is(err, kv.ErrOverlayFull):
		return nil, ErrTooLarge
	}
	return nil, err
}

// proposedTrust returns the keys of a proposal. It opens no file, because the caller chooses the
// paths.
func (c *comparison) proposedTrust(entries []config.Authority, files map[string][]byte) (trust *signature.TrustStore, err error) {
	for i, a := range entries {
		key := fmt.Sprintf("signatures[%d].", i)
		entry, err := c.PullRules.Trust().Revise(signature.Source(a), signature.Contents{File: files[key+"file"], Timestamps: files[key+"timestamps"]})
		if errors.Is(err, signature.ErrNotLoaded) {
			c.unknownSigners = append(c.unknownSigners, a.Name)
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("%sfile: %w", key, err)
		}
		for _, m := range entry.Mistakes() {
			c.plan.Warnings = append(c.plan.Warnings, key+m.Field+": "+m.Text)
		}
		trust = trust.With(entry)
	}
	return trust, nil
}

const unreadableRepositories = `repositories with unreadable records, which "repair" finds`

func (c *comparison) run(ctx context.Context) error {
	c.accessDiffers = !reflect.DeepEqual(c.current.rules.Access, c.proposed.rules.Access)
	c.edited = c.editedRules()
	c.shown = make(map[policy.RuleID]bool)
	c.noteTeamRetention(ctx)
	// Access comes last, because it can use up the room for items.
	steps := []func(context.Context) error{
		c.listRepositories, c.listClients, c.comparePulls, c.compareRetention, c.compareQuotas, c.compareImmutable,
		c.compareEntries, c.compareWebhooks, c.compareAccess,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	c.addEdits()
	if c.skips.Err() != nil {
		c.gap(unreadableRepositories)
	}
	return nil
}

func (c *comparison) listRepositories(ctx context.Context) error {
	for after := ""; ; {
		page, more, err := c.Images.Repositories(ctx, after, 10_000)
		c.repositories = append(c.repositories, page...)
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
		after = page[len(page)-1]
	}
}

// eachRepository calls compare for each repository, and skips those with unreadable records.
func (c *comparison) eachRepository(ctx context.Context, compare func(repository string) error) error {
	for _, repository := range c.repositories {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := c.skips.Tolerate(compare(repository)); err != nil {
			return err
		}
	}
	return nil
}

// filter returns the elements for which keep is true, or nil if there are none.
func filter[T any](list []T, keep func(T) bool) (kept []T) {
	for _, element := range list {
		if keep(element) {
			kept = append(kept, element)
		}
	}
	return kept
}
