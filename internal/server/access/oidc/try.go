package oidc

import "context"

// Try reads the configuration and the keys of the named issuer, as the first login does.
func (s *Source) Try(ctx context.Context, name string) error {
	_, err := s.issuer(name).provider.get(ctx, "")
	return err
}
