package people

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// Whoever creates or rotates a robot's token sees its secret, and can keep using it after leaving.

// RobotTokens are unexpired tokens of robots. They include those of suspended teams, which can
// become valid again.
type RobotTokens []ops.Token

// RobotTokens returns the tokens of the selected robots. If only some cannot be read, it returns
// the rest with the error.
func (o Operator) RobotTokens(ctx context.Context, isRobot func(name string) bool) (RobotTokens, error) {
	list, err := o.ListTokens(ctx, isRobot)
	return RobotTokens(list).where(isUnexpired), err
}

func isUnexpired(t ops.Token) bool { return t.Expires.IsZero() || t.Expires.After(time.Now()) }

func (all RobotTokens) where(isSelected func(ops.Token) bool) RobotTokens {
	return slices.DeleteFunc(slices.Clone(all), func(t ops.Token) bool { return !isSelected(t) })
}

// CreatedBy returns the unexpired tokens that a user has created or last rotated.
func (all RobotTokens) CreatedBy(user string) RobotTokens {
	return all.where(func(t ops.Token) bool { return t.By == user && hasCreator(t) && isUnexpired(t) })
}

func hasCreator(t ops.Token) bool { return t.By != "" && t.By != tokens.ByCommand }

// Kept returns the warnings for those tokens of the selected creators that stay valid.
func (all RobotTokens) Kept(isCreator func(name string) bool) []string {
	kept := all.where(func(t ops.Token) bool { return hasCreator(t) && isCreator(t.By) && !t.Ended })
	return kept.describe("kept")
}

// OfUnknownCreators returns a warning that lists the valid tokens which anybody may have seen.
func (all RobotTokens) OfUnknownCreators() (warnings []string) {
	var listed []string
	for _, t := range all.where(func(t ops.Token) bool { return !hasCreator(t) && !t.Ended }) {
		listed = append(listed, fmt.Sprintf("%s of %s (%s)", t.ID, t.For, lastUse(t)))
	}
	if len(listed) == 0 {
		return nil
	}
	return []string{"these tokens stay valid, because their creators are unknown; rotate those that the user has seen: " + strings.Join(listed, ", ")}
}

// describe returns a line for each robot and creator, which begins with the verb.
func (all RobotTokens) describe(verb string) (lines []string) {
	type origin struct{ robot, creator string }
	var origins []origin
	listed := make(map[origin][]string)
	for _, t := range all {
		from := origin{t.For, t.By}
		if listed[from] == nil {
			origins = append(origins, from)
		}
		listed[from] = append(listed[from], fmt.Sprintf("%s (%s)", t.ID, lastUse(t)))
	}
	for _, from := range origins {
		count := english.Plural(len(listed[from]), "token", "")
		lines = append(lines, fmt.Sprintf("%s %s of %s, which %s has created: %s", verb, count, from.robot, from.creator, strings.Join(listed[from], ", ")))
	}
	return lines
}

func lastUse(t ops.Token) string {
	if t.Used.IsZero() {
		return "never used"
	}
	return "last used on " + t.Used.Format(time.DateOnly)
}

// RevokeCreated revokes the tokens that a leaver has created, unless the request keeps them or is a
// dry run. It returns the warnings that list them, even after a failure.
func (o Operator) RevokeCreated(ctx context.Context, all RobotTokens, leaver string, request ops.Leaving) (warnings []string, err error) {
	created := all.CreatedBy(leaver)
	switch {
	case request.KeepTokens && request.DryRun:
		return created.describe("would keep"), nil
	case request.KeepTokens:
		return created.describe("kept"), nil
	case request.DryRun:
		return created.describe("would revoke"), nil
	}
	var revoked RobotTokens
	for _, t := range created {
		_, failure := o.RevokeToken(ctx, t.ID)
		if failure == nil {
			revoked = append(revoked, t)
		} else if !errors.Is(failure, tokens.ErrTokenUnknown) {
			err = failure
		}
	}
	return revoked.describe("revoked"), err
}
