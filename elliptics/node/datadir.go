package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/claim"
	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/unixsock"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/base/filelock"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// A data directory holds the backends of one node, and the files through which other processes find
// that node:
//
//	LOCK        locked (flock) by the running node, as is the directory itself
//	node.owner  the claim of the last node, for file systems that do not share locks
//	node.sock   the socket of the running node, accessible only to its user
//	node.json   the address and process ID of the running node
//	groups      the numbers of the groups in this directory
//	group-N/    the backend of group N
const (
	lockFile   = "LOCK"
	nodeFile   = "node.json"
	socketFile = "node.sock"
	groupDir   = "group-"
)

// announcement is the content of node.json. The file is valid only while the data directory is
// locked, because a killed process leaves the file behind.
type announcement struct {
	// Remote is unix:PATH, or empty if the node has no socket. A relative path is relative to the
	// data directory, which other processes may see under another name.
	Remote string `json:"remote"`
	PID    int    `json:"pid"`
}

// InUseError is returned by OpenDir when a node runs on the directory already.
type InUseError struct {
	Dir    string
	Remote string // address of the running node; empty if it is unreachable or still starting
	PID    int    // 0 if not known yet
}

// Error returns a text that names the directory, and how to reach the node that uses it.
func (e *InUseError) Error() string {
	switch {
	case e.PID == 0:
		return fmt.Sprintf("data directory %s is being opened by another process", e.Dir)
	case e.Remote == "":
		return fmt.Sprintf("data directory %s is in use by process %d, whose node cannot be reached from outside", e.Dir, e.PID)
	}
	return fmt.Sprintf("data directory %s is in use by process %d: stop it, or talk to its node at %s", e.Dir, e.PID, e.Remote)
}

// otherUserError wraps an InUseError if the running node belongs to another user. This process
// assumes so if it has no permission to read node.json.
type otherUserError struct{ inUse *InUseError }

func (e otherUserError) Error() string {
	return fmt.Sprintf("data directory %s is in use by a process of another user, such as root: run this command as that user, or stop that process", e.inUse.Dir)
}

func (e otherUserError) Unwrap() error { return e.inUse }

// inUse returns the error for a locked directory, given the results of readAnnouncement.
func inUse(dir string, a announcement, readErr error) error {
	err := &InUseError{Dir: dir, Remote: a.Remote, PID: a.PID}
	if errors.Is(readErr, fs.ErrPermission) {
		return otherUserError{err}
	}
	return err
}

// dataDir is a locked data directory.
type dataDir struct {
	path      string
	locks     dirLocks
	claim     *claim.Claim // nil if the directory was opened read-only
	announced bool
	// socketDir is a temporary directory for the socket, used if the data directory cannot hold a
	// socket.
	socketDir string
	// links is the temporary directory in which openReadOnly has created symbolic links to the data
	// files. It is "" unless the data directory was opened read-only.
	links string
}

// lockTimeout is how long OpenDir waits for the lock of the data directory. OpenDir must wait
// because the function Running takes the same lock briefly.
const lockTimeout = 300 * time.Millisecond

// OpenDir opens a node on the data directory dir, with one backend for each of groups, and creates
// missing directories. cfg.Backends must be empty. Unless cfg.Socket is set, the socket is in dir,
// where other processes find it with Running.
//
// OpenDir returns an *InUseError if another node, in any process, is running on dir. If it cannot
// listen on cfg.Listen, it creates nothing.
//
// FUSE and network mounts may not share locks. If this node or the previous one uses such a path,
// OpenDir asks through a file in dir whether that node still runs, and waits up to ten seconds for
// the answer. A node that was replaced in this way while it was paused refuses all changes.
func OpenDir(dir string, groups []uint32, cfg Config) (*Node, error) {
	n, err := openDir(dir, groups, cfg)
	if errors.Is(err, syscall.EROFS) {
		return n, fmt.Errorf("%w; mount it writable, or under systemd, add the data directory to the unit's ReadWritePaths", err)
	}
	return n, withOwner(dir, os.Geteuid(), err)
}

func openDir(dir string, groups []uint32, cfg Config) (*Node, error) {
	if len(cfg.Backends) != 0 {
		return nil, errors.New("node: Config.Backends must be empty, because OpenDir creates one backend for each group")
	}
	if len(groups) == 0 {
		return nil, fmt.Errorf("node: data directory %s: no groups", dir)
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("node: data directory %s: %w", dir, err)
	}
	seen := make(map[uint32]bool)
	for i, group := range groups {
		if seen[group] {
			return nil, fmt.Errorf("node: data directory %s: group %d is named twice", dir, group)
		}
		seen[group] = true
		cfg.Backends = append(cfg.Backends, Backend{
			ID:    uint32(i) + 1,
			Group: group,
			Dir:   filepath.Join(abs, groupDir+strconv.FormatUint(uint64(group), 10)),
		})
	}
	// Validate everything possible before creating the directory.
	if cfg, err = cfg.withDefaults(); err != nil {
		return nil, err
	}
	if err := InUse(dir); err != nil {
		return nil, err
	}
	var n *Node
	if cfg.Listen != "" {
		if cfg.tcp, err = cfg.listenTCP(); err != nil {
			return nil, err
		}
		defer func() {
			if n == nil {
				_ = cfg.tcp.Close()
			}
		}()
	}
	var d *dataDir
	if !cfg.ReadOnly {
		d, err = lockDir(abs, cfg)
	}
	if cfg.ReadOnly || cfg.AllowReadOnly && errors.Is(err, syscall.EROFS) {
		if d, err = openReadOnly(cfg.Starting, abs); err == nil {
			cfg.readOnly = true
			for i, b := range cfg.Backends {
				cfg.Backends[i].Dir, cfg.Backends[i].ReadOnly = filepath.Join(d.links, filepath.Base(b.Dir)), true
			}
		}
	}
	if err != nil {
		return nil, err
	}
	cfg.claim = d.claim
	held, err := readGroups(abs)
	if err == nil {
		err = held.check(dir, groups, cfg.AcceptLoss && !cfg.ReadOnly, cfg.Logger)
	}
	if err != nil {
		return nil, errors.Join(err, d.close())
	}
	cfg.used = held.listed
	if cfg.Socket == "" && !cfg.readOnly {
		cfg.Socket = d.socket(cfg.Logger)
	}
	if n, err = open(cfg); err != nil {
		return nil, errors.Join(err, d.close())
	}
	n.dir = d
	if err := cfg.checkClaim(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	if cfg.readOnly {
		if !cfg.ReadOnly {
			n.log.Warn("the data directory is on a read-only file system: nothing can be changed", "directory", dir)
		}
		n.serve()
		return n, nil
	}
	if len(held.existing)+len(held.listed) == 0 {
		n.log.Info("the data directory was empty; creating a new store", "directory", dir)
	}
	if err := held.write(abs, groups); err != nil {
		n.log.Warn("cannot write the list of groups: the loss of a group's directory may go unnoticed", "directory", dir, "error", err)
	}
	if err := d.announce(cfg.Socket); err != nil {
		n.log.Warn("cannot announce this node to tools", "error", err)
	}
	n.serve()
	return n, nil
}

// lockDir locks both the data directory and a file in it. The lock on the directory stays in effect
// if the file is removed. The lock on the file is needed on file systems that cannot lock
// directories. It then claims the directory.
func lockDir(path string, cfg Config) (*dataDir, error) {
	if err := engine.MakeDir(path); err != nil {
		return nil, fmt.Errorf("node: data directory: %w", err)
	}
	locks, err := openLocks(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, fmt.Errorf("node: data directory: %w", err)
	}
	for end := time.Now().Add(lockTimeout); ; time.Sleep(10 * time.Millisecond) {
		ok, err := locks.tryLock(true)
		switch {
		case err != nil:
			locks.close()
			return nil, fmt.Errorf("node: cannot lock data directory %s: %w", path, err)
		case ok:
			c, err := claimDir(path, cfg)
			if err != nil {
				locks.close()
				return nil, err
			}
			return &dataDir{path: path, locks: locks, claim: c}, nil
		case time.Now().After(end):
			locks.close()
			a, err := readAnnouncement(path)
			return nil, inUse(path, a, err)
		}
	}
}

// dirLocks contains the two file handles that are locked: the data directory and its lock file.
type dirLocks []*os.File

// openLocks opens the directory and its lock file.
func openLocks(path string, openFlags int) (dirLocks, error) {
	for _, p := range []string{path, filepath.Join(path, lockFile)} {
		if err := engine.CheckPlain(p); err != nil {
			return nil, err
		}
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(path, lockFile), openFlags, 0o600)
	switch {
	case errors.Is(err, fs.ErrNotExist): // the lock file does not exist yet, or was removed
		return dirLocks{dir}, nil
	case err != nil:
		dir.Close()
		return nil, err
	}
	return dirLocks{dir, f}, nil
}

// tryLock takes both locks or neither. It returns false if another process holds one of them.
func (l dirLocks) tryLock(exclusive bool) (bool, error) {
	for i, f := range l {
		ok, err := filelock.Try(f, exclusive)
		if ok || i == 0 && err != nil { // ignore an error for l[0], because some file systems cannot lock directories
			continue
		}
		for _, taken := range l[:i] {
			filelock.Unlock(taken)
		}
		return false, err
	}
	return true, nil
}

func (l dirLocks) close() {
	for _, f := range l {
		// Unlock explicitly, because closing is not always enough. If this process is starting a
		// child, the child holds a copy of the descriptor, and thus the lock, until it calls exec.
		filelock.Unlock(f)
		f.Close()
	}
}

// socket returns the path for the node's socket. The path is in the data directory or, if that file
// system does not support sockets, in a private temporary directory. It is "" if neither works.
func (d *dataDir) socket(log *slog.Logger) string {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	inside := filepath.Join(d.path, socketFile)
	err := checkSocket(inside)
	if err == nil {
		return inside
	}
	tmp, tmpErr := os.MkdirTemp("", "elliptics-node-")
	if tmpErr == nil {
		outside := filepath.Join(tmp, socketFile)
		if tmpErr = checkSocket(outside); tmpErr == nil {
			d.socketDir = tmp
			log.Warn("the data directory cannot hold the node's socket", "error", err, "socket", outside)
			return outside
		}
		tmpErr = errors.Join(tmpErr, os.RemoveAll(tmp))
	}
	log.Warn("cannot create the node's socket: tools will not work while this node runs", "error", errors.Join(err, tmpErr))
	return ""
}

// checkSocket tests whether a socket can be created at path, by creating one and removing it again.
func checkSocket(path string) error {
	l, err := unixsock.Listen(path)
	if err != nil {
		return err
	}
	return l.Close()
}

// announce publishes the address of the node in node.json.
func (d *dataDir) announce(socket string) error {
	a := announcement{PID: os.Getpid()}
	if socket != "" {
		if rel, err := filepath.Rel(d.path, socket); err == nil && filepath.IsLocal(rel) {
			socket = rel
		} else if socket, err = filepath.Abs(socket); err != nil {
			return err
		}
		a.Remote = wire.Remote{Family: wire.FamilyUnix, Path: socket}.String()
	}
	b, err := json.Marshal(a)
	if err != nil {
		return err
	}
	d.announced = true
	return writeFile(filepath.Join(d.path, nodeFile), append(b, '\n'))
}

// close removes node.json and the temporary directories, and releases the data directory. It must
// be called after the node has closed its socket.
func (d *dataDir) close() error {
	var err error
	isOwner := d.claim != nil && d.claim.Check() == nil
	if isOwner && d.announced {
		if err = os.Remove(filepath.Join(d.path, nodeFile)); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	for _, temporary := range []string{d.socketDir, d.links} {
		if temporary != "" {
			err = errors.Join(err, os.RemoveAll(temporary))
		}
	}
	if d.claim != nil {
		d.claim.Release()
	}
	if isOwner {
		keepOwner(d.path)
	}
	d.locks.close()
	return err
}

// readAnnouncement reads node.json, and makes the path of a socket absolute.
func readAnnouncement(dir string) (announcement, error) {
	var a announcement
	b, err := readFile(filepath.Join(dir, nodeFile))
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(b, &a); err != nil {
		return announcement{}, err
	}
	if r, err := wire.ParseRemote(a.Remote); err == nil && r.Family == wire.FamilyUnix && !filepath.IsAbs(r.Path) {
		if r.Path, err = filepath.Abs(filepath.Join(dir, r.Path)); err != nil {
			return a, err
		}
		a.Remote = r.String()
	}
	return a, nil
}

// Running finds the node that is running on the data directory dir, and returns its address for a
// client's Remotes. Tools use it to work alongside that node.
//
// If no node is running, or dir does not exist, ok is false and err is nil. If a node is running,
// but is unreachable or still starting, ok is false and err is an *InUseError. Running finds
// only a node whose lock it shares; see OpenDir.
func Running(dir string) (remote string, ok bool, err error) {
	locks, err := openLocks(dir, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("node: data directory: %w", err)
	}
	defer locks.close()
	for end := time.Now().Add(lockTimeout); ; time.Sleep(10 * time.Millisecond) {
		free, err := locks.tryLock(false)
		if err != nil {
			return "", false, fmt.Errorf("node: cannot check the lock of data directory %s: %w", dir, err)
		}
		if free {
			return "", false, nil
		}
		a, err := readAnnouncement(dir)
		if err == nil && a.Remote != "" {
			return a.Remote, true, nil
		}
		if !time.Now().After(end) {
			continue
		}
		// If the directory was emptied, an export through the socket can save the data.
		if errors.Is(err, fs.ErrNotExist) {
			if remote, ok := listeningSocket(dir); ok {
				return remote, true, nil
			}
		}
		return "", false, inUse(dir, a, err)
	}
}

// listeningSocket returns the address of the socket in a data directory, if a node listens on it.
func listeningSocket(dir string) (remote string, ok bool) {
	path, err := filepath.Abs(filepath.Join(dir, socketFile))
	if err != nil {
		return "", false
	}
	ctx, cancel := context.WithTimeout(context.Background(), lockTimeout)
	defer cancel()
	nc, err := unixsock.Dial(ctx, path)
	if err != nil {
		return "", false
	}
	_ = nc.Close()
	return wire.Remote{Family: wire.FamilyUnix, Path: path}.String(), true
}
