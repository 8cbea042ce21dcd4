package kinds

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
)

// TeamEntryOf returns the immutability rule or the webhook in a line of an export or a snapshot, or
// nil.
func TeamEntryOf(l *statefile.Line) *teamlist.Saved {
	e := l.Entry
	if e == nil || !slices.Contains(teamlist.All, teamlist.List(e.List)) {
		return l.OfTeam
	}
	return &teamlist.Saved{List: teamlist.List(e.List), Name: string(e.Name), By: string(e.Value), Added: e.Timestamp.Time()}
}

// teamRule is the Decision to make tags of a team immutable.
type teamRule struct{ *teamlist.Saved }

func (r teamRule) String() string {
	return fmt.Sprintf("an immutability rule of the team %.64q", path.Base(r.Entry().Owner))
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
