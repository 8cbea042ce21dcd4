package logins

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/lastuse"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// These are the values of Skip.Reason.
const (
	removedHere    = "this registry has removed it"
	groupRemoved   = "this registry has removed it from a group, so it was imported without further groups"
	demotedHere    = "this registry has given it a lower role"
	nameTaken      = "its name is taken in this registry"
	resetTwice     = "both registries have reset it"
	lockedOut      = "this registry has removed that user"
	accountSkipped = "its account was skipped"
	teamSkipped    = "its team was skipped"
	ownerDiffers   = "its owner is missing here, or has another password or identity"
)

// Import imports the logins of a backup. It writes nothing if one of them is invalid, or if this
// registry may have lost a revocation. After any other failure, repeating the import completes it.
func Import(ctx context.Context, target *images.Store, backup *kinds.Logins) (*Report, error) {
	source, err := decodeInventory(backup.Tokens)
	if err != nil {
		return nil, err
	}
	im := &importer{
		target: target, backup: backup, source: source, reasons: make(map[Login]string),
		accounts: accounts.New(target.Records()),
		tokens:   tokens.New(target.Records(), tokens.Options{Now: target.Now}),
		report:   &Report{Snapshot: backup.Snapshot, Time: backup.Time, Notes: notesOn(backup), Skipped: []Skip{}, Differences: []Difference{}},
	}
	steps := []func(context.Context) error{
		im.checkIntact, im.applyRevocations, im.applyWithdrawals, im.restoreBlocks,
		im.restoreAccounts, im.restoreTeams, im.restoreTeamEntries, im.restoreTokens, im.restoreExceptions, im.restoreUses,
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	here, err := readInventory(ctx, im.tokens)
	if err != nil {
		return nil, err
	}
	now := target.Now()
	im.report.compare(source.fingerprints(now), here.fingerprints(now), im.reasons)
	return im.report, nil
}

// Preview returns the report of Import, but changes nothing.
func Preview(ctx context.Context, target *images.Store, backup *kinds.Logins) (report *Report, err error) {
	err = target.WithScratch(func(scratch *images.Store) (err error) {
		report, err = Import(ctx, scratch, backup)
		return err
	})
	if err != nil {
		return nil, err
	}
	report.DryRun = true
	return report, nil
}

type importer struct {
	target   *images.Store
	accounts *accounts.Store
	tokens   *tokens.Store

	backup *kinds.Logins
	source *inventory

	before   *inventory       // this registry before the import
	revoked  *store.List      // this registry's revocations, after applyRevocations
	onlyHere map[string]bool  // the result of revokedOnlyHere
	reasons  map[Login]string // why each login of the source was left out
	report   *Report
}

func (im *importer) restoreUses(ctx context.Context) error {
	return lastuse.Restore(ctx, im.target.Records(), im.backup.Uses)
}

func (im *importer) restoreBlocks(ctx context.Context) error {
	for _, b := range im.backup.Blocks {
		isLacking, err := im.target.LacksBlock(ctx, b)
		if err != nil {
			return err
		}
		if !isLacking {
			continue
		}
		if err := im.target.RestoreBlock(ctx, b); err != nil {
			return err
		}
		im.report.Blocks = append(im.report.Blocks, b.String())
	}
	return nil
}

// checkIntact fails if damage could hide a removal in this registry.
func (im *importer) checkIntact(ctx context.Context) error {
	records := im.target.Records()
	if err := records.CheckNotSuspended(ctx); err != nil {
		return err
	}
	if _, err := records.List(ctx, db.TokensList); err != nil {
		return err
	}
	if err := revocable.CheckIntact(ctx, records); err != nil {
		return err
	}
	approved, err := exceptions.Read(ctx, im.target)
	if err != nil {
		return err
	}
	if approved.Damaged() {
		return exceptions.ErrDamaged
	}
	return nil
}

func (im *importer) applyRevocations(ctx context.Context) (err error) {
	im.before, err = readInventory(ctx, im.tokens)
	if err != nil {
		return err
	}
	im.report.Revocations, err = im.tokens.AddRevocations(ctx, applicableRevocations(im.backup, im.source, im.before))
	if err != nil {
		return err
	}
	if err := revocable.DropEnded(ctx, im.target.Records()); err != nil {
		return err
	}
	im.revoked, err = im.target.Records().List(ctx, db.RevocationsList)
	if err != nil {
		return err
	}
	im.onlyHere = im.revokedOnlyHere()
	return nil
}

// revokedOnlyHere returns the values of the revocations that the source lacks.
func (im *importer) revokedOnlyHere() map[string]bool {
	atSource := make(map[string]string) // the value, by the ID of the revocation
	for _, l := range im.backup.Revocations {
		atSource[string(l.Entry.Name)] = string(l.Entry.Value)
	}
	values := make(map[string]bool)
	for e := range im.revoked.All() {
		if string(e.Value) != atSource[e.Name] {
			values[string(e.Value)] = true
		}
	}
	return values
}

// changedOnlyHere reports whether this registry has made a change that the source does not know.
func (im *importer) changedOnlyHere(change kinds.AccountChange, subject string) bool {
	return im.onlyHere[string(change.Of(subject))]
}

func (im *importer) restoreAccounts(ctx context.Context) error {
	current, err := im.accounts.Read(ctx)
	if err != nil {
		return err
	}
	for name, theirs := range im.source.accounts {
		own := current.Find(name)
		existed := im.before.accounts[name].Origin() == theirs.Origin()
		switch {
		case im.changedOnlyHere(kinds.AccountRemoved, name) && !existed:
			im.reasons[accountLogin(name)] = removedHere
		case own != nil && own.Origin() != theirs.Origin():
			im.reasons[accountLogin(name)] = nameTaken
		case im.revoked.Has(theirs.ID()): // This registry has a later state.
		case own != nil && own.ID() != theirs.ID() && own.WasReset():
			im.reasons[accountLogin(name)] = resetTwice
		default:
			// A removal does not name its group, so any further group may be the removed one.
			ownGroups := im.before.accounts[name].Groups()
			if im.changedOnlyHere(kinds.GroupRemoved, name) && !containsAll(ownGroups, theirs.Groups()) {
				theirs = theirs.OnlyInGroups(ownGroups)
				im.reasons[accountLogin(name)] = groupRemoved
			}
			restored, err := im.accounts.Merge(ctx, theirs)
			if err != nil {
				return err
			}
			if restored {
				im.report.Accounts++
			}
		}
	}
	return nil
}

func (im *importer) restoreTeams(ctx context.Context) error {
	current, err := im.tokens.Teams().Read(ctx)
	if err != nil {
		return err
	}
	for _, theirs := range im.source.teams.All() {
		if own := current.Find(theirs.Name); own != nil && own.ID() != theirs.ID() {
			im.reasons[teamLogin(theirs.Name)] = nameTaken
			for name := range theirs.Members {
				im.reasons[memberLogin(theirs.Name, name)] = teamSkipped
			}
			continue
		}
		var skipped []string
		for name := range theirs.Members {
			if reason := im.whySkipMember(current, theirs, name); reason != "" {
				im.reasons[memberLogin(theirs.Name, name)] = reason
				skipped = append(skipped, name)
			}
		}
		restored, err := im.tokens.Teams().Merge(ctx, theirs, skipped)
		if err != nil {
			return fmt.Errorf("%s: %w", teamLogin(theirs.Name), err)
		}
		if restored {
			im.report.Teams++
		}
	}
	return nil
}

// restoreTeamEntries also restores those of skipped teams. A rule still protects its namespace, and
// a webhook never runs without its team.
func (im *importer) restoreTeamEntries(ctx context.Context) error {
	for _, saved := range im.backup.OfTeams {
		restored, err := saved.Restore(ctx, im.target.Records())
		if err != nil {
			return err
		}
		if restored {
			im.report.TeamSettings++
		}
	}
	return nil
}

// whySkipMember returns "" if a member of one of the source's teams can be imported.
func (im *importer) whySkipMember(current *teams.Snapshot, theirs *teams.Team, name string) string {
	account := theirs.Members[name].Account
	reason := im.reasons[accountLogin(name)]
	if account != "" && reason != "" && reason != groupRemoved {
		return accountSkipped
	}
	if im.revoked.Has(tokens.LockOutID(name)) {
		return lockedOut
	}
	own := current.Find(theirs.Name)
	if own == nil {
		return ""
	}
	member, isMember := own.Members[name]
	isSameHolder := member.Account == account && current.Robot(name) == im.source.teams.Robot(name)
	wasRemoved := im.changedOnlyHere(kinds.MemberRemoved, theirs.Name+" "+name)
	wasDemoted := im.changedOnlyHere(kinds.MemberDemoted, theirs.Name+" "+name)
	switch {
	case !isMember && wasRemoved:
		return removedHere
	case isMember && !isSameHolder:
		return nameTaken
	case (wasRemoved || wasDemoted) && theirs.Members[name].Role.Exceeds(member.Role):
		return demotedHere
	}
	return ""
}

func (im *importer) restoreTokens(ctx context.Context) error {
	here, err := readInventory(ctx, im.tokens)
	if err != nil {
		return err
	}
	now := im.target.Now()
	for _, t := range im.source.tokens {
		switch {
		case !im.source.accepts(t.Token, now), im.revoked.Has(t.ID):
		case im.revoked.Has(tokens.LockOutID(t.For.Name)):
			im.reasons[tokenLogin(t.Token)] = lockedOut
		case !here.accepts(t.Token, now):
			im.reasons[tokenLogin(t.Token)] = ownerDiffers
		default:
			restored, err := im.tokens.Restore(ctx, t.stored)
			if err != nil {
				return err
			}
			if restored {
				im.report.Tokens++
			}
		}
	}
	return nil
}
