package apiclient

import (
	"context"
	"net/url"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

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
