package kinds

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
)

// Logins holds the facts of a backup that give clients access, or that end it.
type Logins struct {
	Snapshot string // "" for an export
	Time     time.Time
	// HasRevocations is false if the backup does not cover revocations, as an export does not.
	HasRevocations bool
	// Problems counts the items of any kind that the backup's writer could not read.
	Problems int

	Tokens                               [][]byte // including accounts and teams
	Revocations, Exceptions, Withdrawals []*statefile.Line
	Blocks                               []denylist.Entry
	OfTeams                              []*teamlist.Saved  // their immutability rules and webhooks
	Uses                                 []*statefile.Entry // the days of last use of tokens and accounts
}

// HoldsLogins reports whether the facts of the named kind belong in Logins.
func HoldsLogins(name string) bool { return named(name).InLogins }

// HoldsUses reports whether the facts of the named kind belong in Logins.Uses. They decide nothing,
// so their damage is tolerated.
func HoldsUses(name string) bool { return named(name).IsLastUse }

// Add adds a line of the backup, and reports whether that line belongs in Logins.
func (l *Logins) Add(line *statefile.Line) bool {
	switch ofTeam := TeamEntryOf(line); {
	case ofTeam != nil:
		l.OfTeams = append(l.OfTeams, ofTeam)
	case line.Token != nil:
		l.Tokens = append(l.Tokens, line.Token)
	case line.Blocked != nil:
		l.Blocks = append(l.Blocks, line.Blocked.AsOf(l.Time))
	case line.Entry == nil:
		return false
	case line.Entry.List == db.RevocationsList:
		l.Revocations = append(l.Revocations, line)
	case line.Entry.List == db.ExceptionsList:
		l.Exceptions = append(l.Exceptions, line)
	case line.Entry.List == db.WithdrawalsList:
		l.Withdrawals = append(l.Withdrawals, line)
	case line.Entry.List == db.TokenUsesList, line.Entry.List == db.AccountUsesList:
		l.Uses = append(l.Uses, line.Entry)
	default:
		return false
	}
	return true
}
