package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// newFollowers creates one follow.Follower for each source registry, but does not start the
// followers. Each follower copies repositories from its source. If this registry is read-only, no
// followers are created.
func (h *Registry) newFollowers(sources []follow.Options) error {
	if options.ReadOnly(h.Settings.Config) {
		return nil
	}
	var room *transfer.Room
	if h.Settings.Config.Bucket.Local > 0 {
		room = bucket.NewRoom(h.Images, h.Storage.Headroom)
	}
	admissions := transfer.NewAdmissions()
	for i, opt := range sources {
		opt.Room = room
		opt.Admissions = admissions
		opt.Free = h.freeBytes
		if h.Settings.Config.Follow[i].Tokens {
			opt.Tokens = h.mergeTokens(opt.Name)
		}
		opt.Exclusive = h.Storage.Cluster == nil && h.Storage.Node != nil
		if opt.Client.Credentials != nil {
			opt.Public = func(repository string) bool {
				_, public := h.Authorizer.May(access.Identity{}, repository, policy.Pull)
				return public
			}
		}
		opt.Changed = func(repository, tag string, d digest.Digest, isDeleted bool) {
			h.hooks.Changed(repository)
			action := policy.Push
			if isDeleted {
				action = policy.Delete
			}
			record := access.Record{Action: string(action), User: images.FollowActor(opt.Name), Repository: repository, Digest: d}
			if tag != "" {
				record.Tags = []string{tag}
			}
			h.Audit.Write(record)
		}
		f, err := follow.New(h.Images, opt)
		if err != nil {
			return fmt.Errorf("follow: %s: %w", opt.Name, err)
		}
		h.Followers, h.closers = append(h.Followers, f), append(h.closers, f.Close)
	}
	return nil
}

// freeBytes returns the free space on the disk of the embedded node, or math.MaxInt64 if it is
// unknown. The node's reserve is preallocated, so it does not count as free.
func (h *Registry) freeBytes() int64 {
	if h.Storage.Node != nil {
		for _, s := range h.Storage.Node.Stores() {
			if s.Open && s.DiskBytes > 0 {
				return s.FreeBytes
			}
		}
	}
	return math.MaxInt64
}

// mergeTokens returns a function that merges the robot tokens exported by a source registry into
// the local tokens. The function writes an audit record for each token that it adds or revokes.
func (h *Registry) mergeTokens(source string) func(context.Context, []byte) error {
	return func(ctx context.Context, document []byte) error {
		return h.Tokens.MergeRobots(ctx, document, func(t *tokens.Token, revoked bool) {
			action := access.ActionTokenCreate
			if revoked {
				action = access.ActionTokenRevoke
			}
			record := t.Record(action)
			record.User = images.FollowActor(source)
			h.Audit.Write(record)
		})
	}
}

// ServeTokens sends the tokens of robots to a follower registry. The response describes the tokens,
// but does not contain their secrets. The request nevertheless requires the admin permission,
// because the web pages show the same information only to administrators.
func (h *Registry) ServeTokens(w http.ResponseWriter, r *http.Request) {
	var document []byte
	id, err := h.Authorizer.Identify(r)
	_, isAdmin := h.Authorizer.May(id, "", policy.Admin)
	switch {
	case err != nil:
	case id.Name == "":
		err = &api.Refusal{Status: http.StatusUnauthorized, Message: "a login is required", Header: http.Header{"Www-Authenticate": {`Basic realm="tokens"`}}}
	// Exporting the tokens requires an access rule that grants admin explicitly. isAdmin alone does
	// not prove that, because it is true for every user if there are no access rules.
	case !isAdmin || !h.Authorizer.HasRules():
		err = &api.Refusal{Status: http.StatusForbidden, Message: "no rule in policy.access grants admin to this login, or its token does not allow it"}
	default:
		document, err = h.Tokens.ExportRobots(r.Context())
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if err != nil {
		code := "DENIED"
		refusal, ok := errors.AsType[*api.Refusal](err)
		if !ok {
			refusal, code = &api.Refusal{Status: http.StatusServiceUnavailable, Message: "the tokens cannot be read now; try again later"}, "UNAVAILABLE"
			w.Header().Set("Retry-After", "5")
		}
		maps.Copy(w.Header(), refusal.Header)
		w.WriteHeader(cmp.Or(refusal.Status, http.StatusUnauthorized))
		document, _ = json.Marshal(map[string]any{"errors": []map[string]string{{"code": code, "message": refusal.Message}}})
	}
	_, _ = w.Write(document)
}

// startFollowers runs the followers in the background. The returned function stops them, and waits
// until they have ended.
func (h *Registry) startFollowers(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, f := range h.Followers {
		wg.Go(func() { f.Run(ctx) })
	}
	return func() { cancel(); wg.Wait() }
}

// FollowStatus returns the last known replication status for each source registry that this
// registry follows.
func (h *Registry) FollowStatus() (list []follow.Status) {
	for _, f := range h.Followers {
		list = append(list, f.Status())
	}
	return list
}

// checkUpload refuses blob uploads to a followed repository. The store would refuse the manifest of
// such a push anyway. Refusing early only spares the client from sending its layers.
//
// It reads from the store only if the configuration's follow section selects the repository, so it
// does not slow down other uploads.
func (h *Registry) checkUpload(ctx context.Context, repository string) error {
	if h.Writes.Source(repository) == "" {
		return nil
	}
	return h.Images.Gate(permit.Actor{Way: permit.Client}).CheckWritable(ctx, repository)
}
