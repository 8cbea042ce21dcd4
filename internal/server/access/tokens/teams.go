package tokens

import (
	"context"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

// These are the default and the maximum lifetime of the token of a team's robot.
const (
	defaultTeamLifetime = 90 * 24 * time.Hour
	maxTeamLifetime     = 365 * 24 * time.Hour
)

// Teams returns the teams against which the Store checks the tokens of their robots.
func (s *Store) Teams() *teams.Store { return s.teams }

// activeRobot returns the ID of a robot, or the zero value unless an active team has it.
func (s *Store) activeRobot(in *teams.Snapshot, name string) teams.RobotID {
	_, team, _ := policy.ParseTeamRobot(name)
	if !s.opt.Rules().IsActive(in.Teams()[team]) {
		return teams.RobotID{}
	}
	return in.Robot(name)
}

// bindToTeam applies the restrictions for a team's robot to a new token, whoever creates it.
func (s *Store) bindToTeam(ctx context.Context, t *Token, now time.Time) error {
	current, err := s.teams.Read(ctx)
	if err != nil {
		return err
	}
	t.robot = s.activeRobot(current, t.For.Name)
	t.Creator = Manager
	switch {
	case t.robot == teams.RobotID{}:
		return fmt.Errorf(`%w: no active team has %s; create the robot on the team's page, or with "team add"`, ErrInvalidOwner, t.For.Name)
	case t.Expires.IsZero():
		t.Expires = now.Add(defaultTeamLifetime)
	case t.Expires.After(now.Add(maxTeamLifetime)):
		return fmt.Errorf("%w: the token of a team's robot lasts at most %s", ErrInvalidLifetime, policy.Days(maxTeamLifetime))
	}
	return nil
}

// whyRobotEnded is whyInvalid for the token of a team's robot.
func (s *Store) whyRobotEnded(ctx context.Context, t *Token) (string, error) {
	isValid := func(in *teams.Snapshot) bool { return t.robot.Team != "" && t.robot == s.activeRobot(in, t.For.Name) }
	snapshot, err := s.teams.Recent(ctx)
	if err == nil && !isValid(snapshot) && s.opt.Now().Sub(t.Created) < time.Hour {
		snapshot, err = s.teams.Read(ctx) // Another machine may have just created the robot.
	}
	if err != nil {
		return "", err
	}
	if isValid(snapshot) {
		return "", nil
	}
	return "belongs to " + t.For.Name + ", which was removed, or whose team is suspended", nil
}
