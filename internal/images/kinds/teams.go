package kinds

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
)

// teamSettings returns the kinds that the table of package revocable declares for snapshots.
func teamSettings() (settings []*Kind) {
	for declared := range revocable.All() {
		if declared.Name == "" {
			continue
		}
		restricts := declared.Restriction != ""
		k := &Kind{
			Keys: []string{declared.List}, Treatment: AsFacts, Name: declared.Name, Codec: copyLists(once),
			FromNewest: true, OnlyNewest: !restricts, InLogins: declared.InExports, ListsProhibitions: restricts,
		}
		if restricts {
			k.Decision = teamRuleOf
		}
		settings = append(settings, k)
	}
	return settings
}

// TeamEntryOf returns the team's setting in a line of an export or a snapshot, if exports carry its
// kind, or nil.
func TeamEntryOf(l *statefile.Line) *teamlist.Saved {
	e := l.Entry
	if e == nil {
		return l.OfTeam
	}
	if k := revocable.Of(e.List); k == nil || !k.InExports {
		return nil
	}
	return &teamlist.Saved{List: e.List, Name: string(e.Name), By: string(e.Value), Added: e.Timestamp.Time()}
}

// teamRule is a team's Decision to forbid something, such as changing its tags.
type teamRule struct{ *teamlist.Saved }

func teamRuleOf(l *statefile.Line) Decision {
	saved := TeamEntryOf(l)
	if l.Entry == nil || saved == nil {
		return nil
	}
	return teamRule{saved}
}

func (r teamRule) String() string {
	return fmt.Sprintf("%s of the team %.64q", revocable.Of(r.List).Restriction, path.Base(r.Entry().Owner))
}

func (r teamRule) IsLacking(ctx context.Context, store *images.Store) (bool, error) {
	return r.Saved.IsLacking(ctx, store.Records())
}

func (r teamRule) Apply(ctx context.Context, store *images.Store, _ Revoke) error {
	_, err := r.Restore(ctx, store.Records())
	return err
}

// immutableCommand returns the command that adds a team's rule to another copy of the registry.
func immutableCommand(e teamlist.Entry) string {
	var rule policy.Selection
	e.Decode(&rule) // The known fields of a later version's rule are the best advice.
	command := "team immutable add URL " + path.Base(e.Owner) + " " + quoted(rule.Name)
	flag := func(name string, patterns []string) {
		if len(patterns) > 0 {
			command += " --" + name + " " + quoted(strings.Join(patterns, ","))
		}
	}
	flag("repositories", rule.Repositories)
	flag("tags", rule.Tags)
	flag("except", rule.Except)
	return command + " --yes"
}
