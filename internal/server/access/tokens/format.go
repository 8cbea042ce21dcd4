package tokens

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// These key names cannot collide with the keys of package images, which uses other prefixes. They
// cannot collide with repository names either, which have no colon.
const (
	tokenPrefix   = "token:"
	signInPrefix  = "signin:"
	signOutPrefix = "signout:"
	tokensList    = db.TokensList
	usesList      = db.TokenUsesList
	revokedList   = db.RevocationsList
)

// version is the format version of stored tokens. Older programs ignore unknown fields, but refuse
// unknown versions. A new field that restricts a token therefore needs a new version, or else older
// programs would accept the token without the restriction. In backups, version 2 is an account.
const version = 1

// teamVersion is the version of the token of a team's robot. In backups, version 4 is a team.
const teamVersion = 3

// storedToken is the content of a token's record, in JSON.
type storedToken struct {
	Version int    `json:"version"`
	Hash    string `json:"hash"` // SHA-256 of the secret
	For     string `json:"for"`
	// OwnerCredential identifies the owner's password or OIDC identity. Older versions of the
	// program ignore it, and check only that the user exists.
	OwnerCredential string   `json:"owner_credential,omitempty"`
	Groups          []string `json:"groups,omitempty"`
	// SignIn is true if the token expires SignInLifetime after its owner's last OIDC sign-in.
	SignIn       bool            `json:"signin,omitempty"`
	Repositories []string        `json:"repositories,omitempty"`
	Actions      []policy.Action `json:"actions,omitempty"`
	Created      time.Time       `json:"created"`
	By           string          `json:"by,omitempty"`
	// Creator says whether a robot's token was created by an administrator or by a manager of the
	// robot. If a manager created it, the token never gets the rights that only administrators may
	// grant (see policy.User.Delegated). Older versions of the program ignore this field, and so
	// give the token all permissions of its robot.
	Creator Role      `json:"creator,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
	Name    string    `json:"name,omitempty"`
	// Team is set if the token belongs to a team's robot.
	Team teams.RobotID `json:"team,omitzero"`
}

// errUnreadable is returned for a record with unexpected content.
var errUnreadable = errors.New("a stored token cannot be used")

// committed reports whether a record exists and is not a tombstone.
func committed(rec *format.Record) bool { return rec != nil && rec.State == format.StateLive }

// mayExist also accepts a damaged record, because the disk may recover.
func mayExist(rec *format.Record) bool { return committed(rec) || rec.Unknown() }

// known is a token that is known to exist, because it was read from the storage. Unlike Token, it
// includes the hash of the secret.
type known struct {
	Token
	hash string
}

func parseToken(id string, rec *format.Record) (*known, error) {
	var s storedToken
	if err := json.Unmarshal(rec.Inline, &s); err != nil {
		return nil, fmt.Errorf("%w: token %s: %w", errUnreadable, id, err)
	}
	isOfTeam := s.Version == teamVersion && policy.IsTeamRobot(s.For)
	if s.Version > version && !isOfTeam {
		return nil, fmt.Errorf("%w: token %s was made by a later version of this program", errUnreadable, id)
	}
	t := Token{
		ID: id, For: policy.User{Name: s.For, Groups: s.Groups}, OwnerCredential: s.OwnerCredential, SignIn: s.SignIn,
		Created: s.Created, By: s.By, Creator: s.Creator, Expires: s.Expires, Name: s.Name, robot: s.Team,
	}
	if len(s.Repositories)+len(s.Actions) > 0 {
		t.Limits = &access.Limits{Repositories: s.Repositories, Actions: s.Actions}
	}
	return &known{t, s.Hash}, nil
}

func (t *Token) encode(hash string) ([]byte, error) {
	s := storedToken{
		Version: version, Hash: hash, For: t.For.Name, OwnerCredential: t.OwnerCredential, Groups: t.For.Groups, SignIn: t.SignIn,
		Created: t.Created, By: t.By, Creator: t.Creator, Expires: t.Expires, Name: t.Name,
	}
	if t.SignIn {
		s.Groups = nil // Only the sign-in has them.
	}
	if policy.IsTeamRobot(t.For.Name) {
		s.Version = teamVersion
		s.Team = t.robot
	}
	if t.Limits != nil {
		s.Repositories, s.Actions = t.Limits.Repositories, t.Limits.Actions
	}
	b, err := json.Marshal(s)
	if err == nil && len(b) > format.InlineLimit {
		err = fmt.Errorf("%w: it has %d bytes; the maximum is %d", ErrInvalid, len(b), format.InlineLimit)
	}
	return b, err
}
