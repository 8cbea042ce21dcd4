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
	Name   string   `json:"name" param:"required"`
	Groups []string `json:"groups,omitempty"`
	Reset  bool     `json:"reset,omitempty"`
	Team   string   `json:"team,omitempty" param:"blank"`
	Role   string   `json:"role,omitempty"`
}

// SetGroupsRequest replaces the groups of an account.
type SetGroupsRequest struct {
	Name   string   `json:"name" param:"required"`
	Groups []string `json:"groups,omitempty"`
}

// RemoveUserRequest names an account, or a user of an issuer as ISSUER:NAME.
type RemoveUserRequest struct {
	Name string `json:"name" param:"required"`
}

// NewPassword is the password that an account chooses.
type NewPassword struct {
	Password string  `json:"password" param:"required,blank"`
	Repeated *string `json:"-" form:"repeated"`
}

// ChangePasswordRequest replaces the password of the login's own account.
type ChangePasswordRequest struct {
	Current string `json:"current" param:"required,blank"`
	NewPassword
}

// AcceptInvitationRequest sets the first password of an account.
type AcceptInvitationRequest struct {
	Code string `json:"code" param:"required,blank"` // the invitation's link, or its fragment
	NewPassword
}

// FindInvitationRequest asks whom an invitation is for.
type FindInvitationRequest struct {
	Code string `json:"code" param:"required,blank"`
}

// Invitation is the secret link with which a user chooses a password.
type Invitation struct {
	Name    string    `json:"name"`
	Groups  []string  `json:"groups,omitempty"`
	URL     string    `json:"url"` // ends with the secret code
	Expires time.Time `json:"expires"`
	// Warnings say what the user gets because of the name alone.
	Warnings []string `json:"warnings,omitempty"`
	// Permissions lists everything that the user will be allowed.
	Permissions []policy.Permission `json:"permissions,omitempty"`
}

// ChangedAccount is the result of any other operation on an account.
type ChangedAccount struct {
	Name     string   `json:"name"`
	Warnings []string `json:"warnings,omitempty"`
}
