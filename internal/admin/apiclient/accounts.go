package apiclient

import (
	"context"
	"net/url"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// Invitation is the secret link with which a user chooses a password.
type Invitation struct {
	Name     string    `json:"name"`
	Groups   []string  `json:"groups,omitempty"`
	URL      string    `json:"url"`
	Expires  time.Time `json:"expires"`
	Warnings []string  `json:"warnings,omitempty"`
	// Permissions lists everything that the user will be allowed.
	Permissions []policy.Permission `json:"permissions,omitempty"`
}

// AccountRequest names an account, and says what an invitation gives it.
type AccountRequest struct {
	Name   string   `json:"name"`
	Groups []string `json:"groups,omitempty"`
	Reset  bool     `json:"reset,omitempty"`
	Team   string   `json:"team,omitempty"`
	Role   string   `json:"role,omitempty"`
}

// Invite creates an account, or resets an existing one.
func (c Commands) Invite(ctx context.Context, request AccountRequest) (result Invitation, err error) {
	err = c.post(ctx, "accounts/invite", request, &result)
	return result, err
}

// SetGroups replaces the groups of an account.
func (c Commands) SetGroups(ctx context.Context, name string, groups []string) error {
	return c.post(ctx, "accounts/groups", AccountRequest{Name: name, Groups: groups}, new(struct{}))
}

// RemoveAccount removes an account. The warnings say what a later user of the name would get.
func (c Commands) RemoveAccount(ctx context.Context, name string) (warnings []string, err error) {
	var result struct{ Warnings []string }
	err = c.post(ctx, "accounts/remove", AccountRequest{Name: name}, &result)
	return result.Warnings, err
}

// Directory holds the users of the password file, and the accounts.
type Directory struct {
	Users, Accounts []struct{ Name string }
}

// Directory returns the users, or nil if the login is not an administrator's. The notices say what
// could not be read.
func (c *Client) Directory(ctx context.Context) (d *Directory, notices []string, err error) {
	var result struct {
		Directory *Directory
		Notices   []string
	}
	err = c.call(ctx, "access", nil, nil, &result)
	return result.Directory, result.Notices, err
}

// Profiles returns the users with their groups and teams. It requires the admin permission.
func (c *Client) Profiles(ctx context.Context) ([]policy.Profile, error) {
	var result struct{ Users []policy.Profile }
	err := c.call(ctx, "people", nil, nil, &result)
	return result.Users, err
}

// AccessCheck is what a user may do in a repository.
type AccessCheck struct {
	Decisions []policy.Decision
	Warnings  []string
}

// CheckAccess requires the admin permission, unless the user is the login's own and has no groups.
func (c *Client) CheckAccess(ctx context.Context, user string, groups []string, repository string) (result AccessCheck, err error) {
	err = c.call(ctx, "commands/check-access", url.Values{"user": {user}, "group": groups, "repository": {repository}}, nil, &result)
	return result, err
}
