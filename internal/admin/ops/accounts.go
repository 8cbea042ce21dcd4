package ops

import (
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// These are the operations on accounts. RemoveUser also takes a user of an issuer.
var (
	Invite           = Op[InviteRequest, Invitation]{"accounts/invite"}
	SetGroups        = Op[SetGroupsRequest, ChangedAccount]{"accounts/groups"}
	RemoveUser       = Op[RemoveUserRequest, ChangedAccount]{"accounts/remove"}
	ChangePassword   = Op[ChangePasswordRequest, ChangedAccount]{"accounts/password"}
	AcceptInvitation = Op[AcceptInvitationRequest, ChangedAccount]{"invitation"}
	FindInvitation   = Op[FindInvitationRequest, ChangedAccount]{"invitation/name"}
)

// InviteRequest creates an account, or resets an existing one.
type InviteRequest struct {
	Name string `json:"name" param:"required"` // the name of the account
	// Groups from auth.accounts.groups. By default, a reset keeps the groups.
	Groups []string `json:"groups,omitempty"`
	Reset  bool     `json:"reset,omitempty"`              // end the password, sessions, and tokens of an existing account
	Team   string   `json:"team,omitempty" param:"blank"` // a team that the account joins
	Role   string   `json:"role,omitempty"`               // the role in that team: reader (the default), developer, or lead
	Adopt  bool     `json:"adopt,omitempty"`              // give a new account the home and the rules of an earlier user with its name
}

// SetGroupsRequest replaces the groups of an account.
type SetGroupsRequest struct {
	Name string `json:"name" param:"required"` // the name of the account
	// Groups from auth.accounts.groups. The default is none.
	Groups []string `json:"groups,omitempty"`
}

// RemoveUserRequest names an account, or a user of an issuer as ISSUER:NAME.
type RemoveUserRequest struct {
	Name string `json:"name" param:"required"` // the name of an account, or ISSUER:NAME
	Leaving
	// OnlyOfIssuer refuses the name of an account.
	OnlyOfIssuer bool `json:"-" form:"of_issuer"`
}

// Leaving holds the options of a removal from the registry or from a team.
type Leaving struct {
	KeepTokens bool `json:"keep_tokens,omitempty"` // keep the robots' tokens that the user has created or last rotated
	DryRun     bool `json:"dry_run,omitempty"`     // only return the warnings
}

// NewPassword is the password that an account chooses.
type NewPassword struct {
	Password string  `json:"password" param:"required,blank"` // the new password, with at least 8 characters and at most 72 bytes
	Repeated *string `json:"-" form:"repeated"`
}

// ChangePasswordRequest replaces the password of the login's own account.
type ChangePasswordRequest struct {
	Current string `json:"current" param:"required,blank"` // the current password
	NewPassword
}

// AcceptInvitationRequest sets the first password of an account.
type AcceptInvitationRequest struct {
	Code string `json:"code" param:"required,blank"` // the link of the invitation, or its fragment
	NewPassword
}

// FindInvitationRequest asks whom an invitation is for.
type FindInvitationRequest struct {
	Code string `json:"code" param:"required,blank"`
}

// Invitation describes a new invitation.
//
// It is the secret link with which a user chooses a password.
type Invitation struct {
	Name    string    `json:"name"`
	Groups  []string  `json:"groups,omitempty"`
	URL     string    `json:"url"` // the secret link, which cannot be shown again
	Expires time.Time `json:"expires"`
	// The rules and the home that come with the name.
	Warnings []string `json:"warnings,omitempty"`
	// Permissions lists everything that the user will be allowed.
	Permissions []policy.Permission `json:"permissions,omitempty"`
}

// ChangedAccount describes the account that a request has changed.
type ChangedAccount struct {
	Name     string   `json:"name"`
	Warnings []string `json:"warnings,omitempty"`
}
