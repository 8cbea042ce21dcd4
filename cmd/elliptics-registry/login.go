package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	docker "oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// credentialHelperTimeout limits the run time of a credential helper, which may ask for a
// passphrase.
const credentialHelperTimeout = time.Minute

// dockerLogin returns the credentials that "docker login" has stored for a registry, if any.
func dockerLogin(ctx context.Context, address string) (user, password string, err error) {
	if _, err := os.UserHomeDir(); err != nil && os.Getenv("DOCKER_CONFIG") == "" {
		return "", "", nil //nolint:nilerr // A service without a home directory has no login.
	}
	store, err := docker.NewStoreFromDocker(docker.StoreOptions{})
	if err == nil {
		user, password, err = storedLogin(ctx, store, address)
	}
	if err != nil {
		return "", "", fmt.Errorf("cannot read the credentials of \"docker login\": %w; use --username and --password-file instead", err)
	}
	return user, password, nil
}

// podmanLogin returns the credentials that "podman login" or "skopeo login" has stored for a
// registry. It returns empty strings if the credentials file is unreadable. That is not an error,
// because after "su" the environment may still point to the previous user's file.
func podmanLogin(ctx context.Context, address string) (user, password string) {
	store, err := docker.NewFileStore(podmanAuthFile())
	if err != nil {
		return "", ""
	}
	user, password, _ = storedLogin(ctx, store, address)
	return user, password
}

// podmanAuthFile returns the path of the file to which Podman writes logins.
func podmanAuthFile() string {
	if file := os.Getenv("REGISTRY_AUTH_FILE"); file != "" {
		return file
	}
	if home, err := os.UserHomeDir(); err == nil && runtime.GOOS != "linux" {
		return filepath.Join(home, ".config", "containers", "auth.json")
	}
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir != "" {
		return filepath.Join(dir, "containers", "auth.json")
	}
	return fmt.Sprintf("/run/containers/%d/auth.json", os.Getuid())
}

func storedLogin(ctx context.Context, store docker.Store, address string) (user, password string, err error) {
	ctx, cancel := context.WithTimeout(ctx, credentialHelperTimeout)
	defer cancel()
	for _, name := range remote.LoginNames(address) {
		switch found, err := store.Get(ctx, name); {
		case err != nil:
			return "", "", err
		case found.RefreshToken != "":
			return remote.IdentityToken, found.RefreshToken, nil
		case found.Password != "":
			return found.Username, found.Password, nil
		}
	}
	return "", "", nil
}

// cachedLogin caches credentials, which can expire during a long import. It reads the credentials
// again after the source registry has refused them, but at most once a minute.
type cachedLogin struct {
	read func(context.Context) (user, password string, err error)

	mu             sync.Mutex
	at             time.Time
	user, password string
}

func (l *cachedLogin) get(ctx context.Context, refused bool) (user, password string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.at.IsZero() || refused && time.Since(l.at) > time.Minute {
		l.at = time.Now()
		if user, password, err = l.read(ctx); err != nil {
			return "", "", err
		}
		l.user, l.password = user, password
	}
	return l.user, l.password, nil
}
