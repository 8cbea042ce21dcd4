package access

import "context"

type identityKey struct{}

// WithIdentity returns a context for requests that the registry sends to its own API on behalf of
// a client that it has already authenticated. Authorizer.Authorize checks that the identity is
// still valid, and applies the rules and its limits. It never sets Grant.Pusher, so such a request
// gets none of a pusher's exemptions from the pull rules.
func WithIdentity(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

func identityIn(ctx context.Context) (id Identity, ok bool) {
	id, ok = ctx.Value(identityKey{}).(Identity)
	return id, ok
}
