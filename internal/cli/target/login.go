package target

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	docker "oras.land/oras-go/v2/registry/remote/credentials"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/probe"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// loginTimeout limits the search for a login. A credential helper may ask for a passphrase.
const loginTimeout = time.Minute

// storedLogin is a login of Docker or Podman. The zero value is anonymous.
type storedLogin struct{ user, password string }

// LoginFinder finds the login that Docker or Podman has stored for a registry.
type LoginFinder struct {
	Endpoint
	// PodmanIsOptional lets the command continue anonymously if Podman's current login is refused.
	PodmanIsOptional bool
	// Instead names the flags that give a login, for errors.
	Instead string
}

// Find returns the first candidate that the registry does not refuse, or else the last one. A
// single candidate therefore costs no request.
func (f LoginFinder) Find(ctx context.Context) (user, password string, err error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	logins, err := f.candidates(ctx)
	if err != nil {
		return "", "", fmt.Errorf("cannot read the credentials of \"docker login\": %w; use %s instead", err, f.Instead)
	}
	for len(logins) > 1 && f.isRefused(ctx, logins[0]) {
		logins = logins[1:]
	}
	return logins[0].user, logins[0].password, nil
}

func (f LoginFinder) isRefused(ctx context.Context, l storedLogin) bool {
	return l.user != remote.IdentityToken && probe.IsLoginRefused(ctx, f.Base, f.Transport, l.user, l.password)
}

// candidates returns at least one login, in the order of precedence. It ignores errors in Podman's
// files, because after "su" the environment may still point to those of the previous user.
func (f LoginFinder) candidates(ctx context.Context) ([]storedLogin, error) {
	ofDocker, err := f.dockerLogin(ctx)
	if err != nil {
		return nil, err
	}
	var ofPodman storedLogin
	files := podmanAuthFiles()
	if store, err := docker.NewFileStore(files[0]); err == nil {
		ofPodman, _ = f.lookUp(ctx, store)
	}
	logins := []storedLogin{ofDocker, ofPodman}
	for _, file := range files {
		if store, err := docker.NewStore(file, docker.StoreOptions{}); err == nil { // with credHelpers
			found, _ := f.lookUp(ctx, store)
			logins = append(logins, found)
		}
	}
	logins = slices.Compact(slices.DeleteFunc(logins, func(l storedLogin) bool { return l.password == "" }))

	// A forgotten login must not stop a script that needs none.
	needsPodman := ofPodman.password != "" && !f.PodmanIsOptional
	if ofDocker.password == "" && !needsPodman {
		logins = append(logins, storedLogin{})
	}
	return logins, nil
}

func (f LoginFinder) dockerLogin(ctx context.Context) (storedLogin, error) {
	if _, err := os.UserHomeDir(); err != nil && os.Getenv("DOCKER_CONFIG") == "" {
		return storedLogin{}, nil //nolint:nilerr // A service without a home directory has no login.
	}
	store, err := docker.NewStoreFromDocker(docker.StoreOptions{})
	if err != nil {
		return storedLogin{}, err
	}
	return f.lookUp(ctx, store)
}

func (f LoginFinder) lookUp(ctx context.Context, store docker.Store) (storedLogin, error) {
	for _, name := range remote.LoginNames(f.Base.String()) {
		switch found, err := store.Get(ctx, name); {
		case err != nil:
			return storedLogin{}, err
		case found.RefreshToken != "":
			return storedLogin{remote.IdentityToken, found.RefreshToken}, nil
		case found.Password != "":
			return storedLogin{found.Username, found.Password}, nil
		}
	}
	return storedLogin{}, nil
}

// podmanAuthFiles returns the files in which Podman and skopeo look for logins. They write to the
// first one.
func podmanAuthFiles() []string {
	if file := os.Getenv("REGISTRY_AUTH_FILE"); file != "" {
		return []string{file}
	}
	const name = "containers/auth.json"
	home, _ := os.UserHomeDir() // A service may have no home directory.
	current := fmt.Sprintf("/run/containers/%d/auth.json", os.Getuid())
	if runtime.GOOS != "linux" {
		current = filepath.Join(home+"/.config", name)
	} else if dir := os.Getenv("XDG_RUNTIME_DIR"); dir != "" {
		current = filepath.Join(dir, name)
	}
	return []string{current, filepath.Join(cmp.Or(os.Getenv("XDG_CONFIG_HOME"), home+"/.config"), name)}
}

// CachedLogin caches credentials, which can expire during a long import. It reads the credentials
// again after the registry has refused them, but at most once a minute.
type CachedLogin struct {
	Read func(context.Context) (user, password string, err error)

	mu             sync.Mutex
	at             time.Time
	user, password string
}

// Get implements remote.Credentials.
func (l *CachedLogin) Get(ctx context.Context, refused bool) (user, password string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.at.IsZero() || refused && time.Since(l.at) > time.Minute {
		l.at = time.Now()
		if user, password, err = l.Read(ctx); err != nil {
			return "", "", err
		}
		l.user, l.password = user, password
	}
	return l.user, l.password, nil
}
