package teams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
)

const (
	// MaxMembers limits the members and robots of a team.
	MaxMembers = 500
	// maxName limits the name of a member, in bytes.
	maxName = 200
)

// Create creates a team without members, whose name is the last component of its namespace. The
// caller must have checked that name. Create fails with ErrExists.
func (s *Store) Create(ctx context.Context, namespace string) (*Team, error) {
	name := path.Base(namespace)
	before, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	if before.Find(name) != nil {
		return nil, ErrExists
	}
	root := entry{ID: revocable.NewID(), Created: time.Now().UTC(), Namespace: namespace}
	if err := s.add(ctx, []entry{root}); err != nil {
		return nil, err
	}
	after, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	if t := after.Find(name); t != nil && t.ID() == root.ID {
		return t, nil
	}
	return nil, ErrExists // A concurrent creation has won.
}

// Remove removes a team permanently, with its members and robots.
func (s *Store) Remove(ctx context.Context, t *Team) error {
	return s.end(ctx, kinds.TeamRemoved, t.Name, slices.Concat(t.entries, t.rivals))
}

// CheckMember returns an InvalidError unless a team can have a member with this name and role.
func CheckMember(team, name string, role policy.Role) error {
	robot, owner, isTeamRobot := policy.ParseTeamRobot(name)
	_, isLocalGroup := policy.LocalGroup(name)
	isPrintable := utf8.ValidString(name) && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
	switch {
	case !slices.Contains(policy.Roles, role):
		return InvalidError("the role must be reader, developer, or lead")
	case name == "" || len(name) > maxName || !isPrintable:
		return InvalidError(fmt.Sprintf("the name of a member has 1 to %d printable characters", maxName))
	case strings.ContainsAny(name, "*?") || isLocalGroup:
		return InvalidError("a member is one user, robot, or user group of an issuer, and not a pattern or a local group")
	case name == "anonymous":
		return InvalidError("only a rule in policy.access can make repositories public")
	case name == policy.EveryLogin && role != policy.Reader:
		return InvalidError("users stands for everybody with a login, and can only be a reader")
	case !isTeamRobot:
		return nil
	case owner != team && role != policy.Reader:
		return InvalidError("the robot of another team can only be a reader")
	}
	if err := policy.CheckTeamName(robot); err != nil {
		return InvalidError(err.Error())
	}
	return nil
}

// SetRole adds, promotes, or demotes a member. Adding one of the team's own robots creates it. The
// caller must have checked that any other user exists. SetRole fails with an InvalidError.
func (s *Store) SetRole(ctx context.Context, t *Team, user policy.User, role policy.Role) error {
	if err := CheckMember(t.Name, user.Name, role); err != nil {
		return err
	}
	if _, isMember := t.Members[user.Name]; !isMember && len(t.Members) >= MaxMembers {
		return InvalidError(fmt.Sprintf("a team has at most %d members and robots", MaxMembers))
	}
	bound, err := s.bind(ctx, t, user)
	if err != nil {
		return err
	}
	top := t.entries[0]
	var ended, added []entry
	for _, e := range t.entriesOf(user.Name) {
		switch {
		case e.binding != bound || e.Role.Exceeds(role):
			ended = append(ended, e)
		case e.Role.Exceeds(top.Role):
			top = e
		}
	}
	for _, next := range policy.Roles {
		if next.Exceeds(top.Role) && !next.Exceeds(role) {
			top = entry{ID: revocable.NewID(), Parent: top.ID, Created: time.Now().UTC(), Member: user.Name, Role: next, binding: bound}
			added = append(added, top)
		}
	}
	if err := s.end(ctx, kinds.MemberDemoted, t.Name+" "+user.Name, ended); err != nil {
		return err
	}
	return s.add(ctx, added)
}

func (s *Store) bind(ctx context.Context, t *Team, user policy.User) (binding, error) {
	_, owner, isTeamRobot := policy.ParseTeamRobot(user.Name)
	if !isTeamRobot {
		return binding{Account: user.Account}, nil
	}
	if owner == t.Name {
		return binding{Robot: cmp.Or(t.bindings[user.Name].Robot, revocable.NewID())}, nil
	}
	current, err := s.Read(ctx)
	if err != nil {
		return binding{}, err
	}
	id := current.Robot(user.Name)
	if id.Robot == "" {
		return binding{}, InvalidError("no team has this robot")
	}
	return binding{Robot: id.Robot}, nil
}

// RemoveMember removes a member or a robot, or fails with ErrNotMember.
func (s *Store) RemoveMember(ctx context.Context, t *Team, name string) error {
	entries := t.entriesOf(name)
	if len(entries) == 0 {
		return ErrNotMember
	}
	return s.end(ctx, kinds.MemberRemoved, t.Name+" "+name, entries)
}

// RemoveUser removes a name from all teams, and returns the names of the teams that it has left,
// even after a failure. It also works while the lists are damaged.
func (s *Store) RemoveUser(ctx context.Context, name string) (left []string, err error) {
	current, err := s.read(ctx, s.records.SalvageList)
	if err != nil {
		return nil, err
	}
	for _, t := range current.All() {
		switch err := s.RemoveMember(ctx, t, name); {
		case err == nil:
			left = append(left, t.Name)
		case !errors.Is(err, ErrNotMember):
			return left, err
		}
	}
	return left, nil
}
