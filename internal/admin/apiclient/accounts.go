package apiclient

import (
	"context"
	"time"
)

// Invitation is the secret link with which a user chooses a password.
type Invitation struct {
	Name     string    `json:"name"`
	Groups   []string  `json:"groups,omitempty"`
	URL      string    `json:"url"`
	Expires  time.Time `json:"expires"`
	Warnings []string  `json:"warnings,omitempty"`
}

type accountRequest struct {
	Name   string   `json:"name"`
	Groups []string `json:"groups,omitempty"`
	Reset  bool     `json:"reset,omitempty"`
}

// Invite creates an account, or resets an existing one.
func (c Commands) Invite(ctx context.Context, name string, groups []string, reset bool) (result Invitation, err error) {
	err = c.post(ctx, "accounts/invite", accountRequest{name, groups, reset}, &result)
	return result, err
}

// SetGroups replaces the groups of an account.
func (c Commands) SetGroups(ctx context.Context, name string, groups []string) error {
	return c.post(ctx, "accounts/groups", accountRequest{Name: name, Groups: groups}, new(struct{}))
}

// RemoveAccount removes an account. The warnings say what a later user of the name would get.
func (c Commands) RemoveAccount(ctx context.Context, name string) (warnings []string, err error) {
	var result struct{ Warnings []string }
	err = c.post(ctx, "accounts/remove", accountRequest{Name: name}, &result)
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
