package api

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
)

// An upload URL contains a signed token, which proves that this registry has issued the upload ID.
// The registry therefore need not store anything when an upload starts.
//
// The token contains the expiry time, the digest algorithm that the client announced, and an
// HMAC-SHA256. The HMAC covers those two values, the repository, and the upload ID.

const (
	stateKey   = "_state"
	bearerKey  = "_uploader" // see bearerCode
	stateTime  = 8
	stateMAC   = 16
	stateLimit = 256
)

// key returns the HMAC key that signs the tokens in upload URLs.
func (h *Handler) key(ctx context.Context) ([]byte, error) {
	if len(h.opt.Secret) > 0 {
		return h.opt.Secret, nil
	}
	if key := h.secret.Load(); key != nil {
		return *key, nil
	}
	key, err := h.store.SharedSecret(ctx)
	if err != nil {
		return nil, err
	}
	if len(key) < 16 {
		return nil, fmt.Errorf("the secret in the storage has only %d bytes", len(key))
	}
	h.secret.Store(&key)
	return key, nil
}

func stateCode(key []byte, repository, id string, state []byte) []byte {
	m := hmac.New(sha256.New, key)
	// A zero byte is a safe separator, because neither names nor IDs contain one.
	fmt.Fprintf(m, "upload\x00%s\x00%s\x00", repository, id)
	m.Write(state)
	return m.Sum(nil)[:stateMAC]
}

func sealState(key []byte, repository, id string, ends time.Time, a digest.Algorithm) string {
	state := binary.BigEndian.AppendUint64(nil, uint64(ends.Unix()))
	state = append(state, a...)
	return base64.RawURLEncoding.EncodeToString(append(state, stateCode(key, repository, id, state)...))
}

// openState verifies the signed token in an upload URL, and returns the expiry time and the digest
// algorithm that the token contains. The token is not valid if it belongs to another upload, or was
// signed with another key.
func openState(key []byte, repository, id, token string) (expiry time.Time, a digest.Algorithm, valid bool) {
	if len(token) > stateLimit {
		return expiry, "", false
	}
	raw, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(raw) < stateTime+stateMAC {
		return expiry, "", false
	}
	state, code := raw[:len(raw)-stateMAC], raw[len(raw)-stateMAC:]
	if !hmac.Equal(code, stateCode(key, repository, id, state)) {
		return expiry, "", false
	}
	return time.Unix(int64(binary.BigEndian.Uint64(state)), 0), digest.Algorithm(state[stateTime:]), true
}

// uploadLocation returns the URL at which the client continues an upload. The URL contains a newly
// signed token, which is valid for Options.UploadExpiry.
func (c *call) uploadLocation(id string, a digest.Algorithm) (string, error) {
	key, err := c.h.key(c.r.Context())
	if err != nil {
		return "", err
	}
	token := sealState(key, c.route.name, id, c.h.opt.Now().Add(c.h.opt.UploadExpiry), a)
	query := url.Values{stateKey: {token}}
	if scheme, _, _ := strings.Cut(c.r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		query.Set(bearerKey, c.bearerCode(key, id))
	}
	return c.location("/v2/"+c.route.name+"/blobs/uploads/"+id, query), nil
}

// bearerCode returns an HMAC that binds the request's bearer token to an upload. It is a separate
// parameter of the URL, so that earlier versions in the same cluster can still read the state.
func (c *call) bearerCode(key []byte, id string) string {
	m := hmac.New(sha256.New, key)
	fmt.Fprintf(m, "bearer\x00%s\x00%s\x00%s", c.route.name, id, c.r.Header.Get("Authorization"))
	return base64.RawURLEncoding.EncodeToString(m.Sum(nil)[:stateMAC])
}

// continuesOwnUpload returns the value of Access.OwnUpload for the request.
func (c *call) continuesOwnUpload() bool {
	writes := c.r.Method == http.MethodPatch || c.r.Method == http.MethodPut
	if c.route.kind != kindUpload || !writes || !c.query.Has(bearerKey) {
		return false
	}
	key, err := c.h.key(c.r.Context())
	return err == nil && hmac.Equal([]byte(c.query.Get(bearerKey)), []byte(c.bearerCode(key, c.route.ref)))
}
