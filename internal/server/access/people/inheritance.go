package people

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// InheritanceError says what a new user would get from an earlier one with the same name.
type InheritanceError string

func (e InheritanceError) Error() string { return string(e) }

// Repositories finds the repositories that a new user or team would take over.
type Repositories struct {
	Store *images.Store
	// DeletedIn is usage.Reporter.DeletedIn.
	DeletedIn func(ctx context.Context, isSelected func(repository string) bool) ([]usage.DeletedImage, error)
}

// Occupied returns the selected repositories that have existing or restorable images. A name can
// occur several times.
func (r Repositories) Occupied(ctx context.Context, isSelected func(repository string) bool) (occupied []string, err error) {
	repositories, _, err := r.Store.Repositories(ctx, "", math.MaxInt)
	if err != nil {
		return nil, err
	}
	deleted, err := r.DeletedIn(ctx, isSelected)
	for _, image := range deleted {
		repositories = append(repositories, image.Repository)
	}
	return slices.DeleteFunc(repositories, func(repository string) bool { return !isSelected(repository) }), err
}

// CheckInheritsNothing fails with an InheritanceError if a new local user would get a home with
// images, or the rules that name a removed user. Rules may name a user who has never existed.
func (o Operator) CheckInheritsNothing(ctx context.Context, name string, repositories Repositories) error {
	if o.Rules.Access == nil {
		return nil
	}
	if home := o.Rules.Access.HomeOf(name); len(home) > 0 {
		occupied, err := repositories.Occupied(ctx, home.Match)
		if len(occupied) > 0 {
			return InheritanceError(fmt.Sprintf("the home %s already has images, possibly deleted ones", strings.Join(home, ", ")))
		}
		if err != nil {
			return err
		}
	}
	naming := o.Rules.Naming(name)
	if len(naming) == 0 {
		return nil
	}
	wasRemoved, err := o.Tokens.WasRemoved(ctx, name)
	if wasRemoved {
		return InheritanceError(fmt.Sprintf("these rules still name the removed user %s: %s", name, strings.Join(naming, ", ")))
	}
	return err
}

// CheckInheritsNoRole is like CheckInheritsNothing, for the roles of a new user of the password
// file. An account never inherits those.
func (o Operator) CheckInheritsNoRole(ctx context.Context, name string) error {
	if !o.Rules.Access.HasTeams() {
		return nil
	}
	current, err := o.Tokens.Teams().Read(ctx)
	if err != nil {
		return err
	}
	for _, t := range current.All() {
		if role := t.RoleOf(policy.User{Name: name}); role != "" {
			return InheritanceError(fmt.Sprintf("an earlier user with this name is still a %s of the team %s", role, t.Name))
		}
	}
	return nil
}
