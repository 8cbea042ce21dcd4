package apiclient

import (
	"context"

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
	var result struct {
		Users       []policy.Profile
		IssuerUsers []policy.Profile `json:"issuer_users"`
	}
	err := c.call(ctx, "people", nil, nil, &result)
	return append(result.Users, result.IssuerUsers...), err
}
