package main

import (
	"context"
	"path/filepath"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// node is a file or a directory.
type node struct {
	*fs.LoopbackNode
	disk *disk
}

func (n *node) WrapChild(_ context.Context, ops fs.InodeEmbedder) fs.InodeEmbedder {
	return &node{LoopbackNode: ops.(*fs.LoopbackNode), disk: n.disk}
}

// path returns the node's path relative to the root.
func (n *node) path() string { return n.Path(n.Root()) }

func (n *node) at(name string) string { return filepath.Join(n.path(), name) }

func (n *node) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	if errno, _ := n.disk.strike("create", n.at(name)); errno != 0 {
		return nil, nil, 0, errno
	}
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	fresh := !n.disk.exists(n.at(name))
	inode, h, fuseFlags, errno := n.LoopbackNode.Create(ctx, name, flags, mode, out)
	if errno != 0 {
		return inode, h, fuseFlags, errno
	}
	if fresh {
		n.disk.note(change{dir: n.path(), made: name})
		n.disk.markSynced(out.Ino)
	}
	return inode, n.file(h, out.Ino, n.at(name)), fuseFlags, 0
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return n.make(name, func() (*fs.Inode, syscall.Errno) { return n.LoopbackNode.Mkdir(ctx, name, mode, out) })
}

func (n *node) Mknod(ctx context.Context, name string, mode, dev uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	return n.make(name, func() (*fs.Inode, syscall.Errno) { return n.LoopbackNode.Mknod(ctx, name, mode, dev, out) })
}

func (n *node) make(name string, do func() (*fs.Inode, syscall.Errno)) (*fs.Inode, syscall.Errno) {
	if errno, _ := n.disk.strike("create", n.at(name)); errno != 0 {
		return nil, errno
	}
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	inode, errno := do()
	if errno == 0 {
		n.disk.note(change{dir: n.path(), made: name})
	}
	return inode, errno
}

func (n *node) Unlink(ctx context.Context, name string) syscall.Errno {
	return n.remove(name, func() syscall.Errno { return n.LoopbackNode.Unlink(ctx, name) })
}

func (n *node) Rmdir(ctx context.Context, name string) syscall.Errno {
	return n.remove(name, func() syscall.Errno { return n.LoopbackNode.Rmdir(ctx, name) })
}

func (n *node) remove(name string, do func() syscall.Errno) syscall.Errno {
	if errno, _ := n.disk.strike("remove", n.at(name)); errno != 0 {
		return errno
	}
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	kept := n.disk.keep(n.at(name))
	errno := do()
	if errno == 0 {
		n.disk.note(change{dir: n.path(), gone: name, kept: kept})
	}
	return errno
}

func (n *node) Rename(ctx context.Context, name string, parent fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	to, ok := parent.(*node)
	if !ok || flags != 0 {
		return syscall.EINVAL
	}
	if errno, _ := n.disk.strike("rename", to.at(newName)); errno != 0 {
		return errno
	}
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	elsewhere := to.path() != n.path()
	kept, source := "", ""
	if n.disk.exists(to.at(newName)) {
		kept = n.disk.keep(to.at(newName))
	}
	if elsewhere {
		source = n.disk.keep(n.at(name))
	}
	errno := n.LoopbackNode.Rename(ctx, name, to.LoopbackNode, newName, 0)
	switch {
	case errno != 0:
	case elsewhere:
		n.disk.note(change{dir: n.path(), gone: name, kept: source})
		n.disk.note(change{dir: to.path(), made: newName, kept: kept})
	default:
		n.disk.moved(n.at(name), n.at(newName))
		n.disk.note(change{dir: n.path(), gone: name, made: newName, kept: kept})
	}
	return errno
}

func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if errno, _ := n.disk.strike("open", n.path()); errno != 0 {
		return nil, 0, errno
	}
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	ino := n.disk.inode(n.path())
	if flags&syscall.O_TRUNC != 0 {
		n.disk.before(ino, n.path(), 0, -1)
	}
	h, fuseFlags, errno := n.LoopbackNode.Open(ctx, flags)
	if errno != 0 {
		return nil, 0, errno
	}
	return n.file(h, ino, n.path()), fuseFlags, 0
}

func (n *node) Setattr(ctx context.Context, h fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	if size, ok := in.GetSize(); ok {
		if errno, _ := n.disk.strike("write", n.path()); errno != 0 {
			return errno
		}
		n.disk.mu.Lock()
		defer n.disk.mu.Unlock()
		n.disk.before(n.disk.inode(n.path()), n.path(), int64(size), -1)
	}
	if f, ok := h.(*file); ok {
		h = f.LoopbackFile
	}
	return n.LoopbackNode.Setattr(ctx, h, in, out)
}

func (n *node) OpendirHandle(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	if errno, _ := n.disk.strike("open", n.path()); errno != 0 {
		return nil, 0, errno
	}
	h, fuseFlags, errno := n.LoopbackNode.OpendirHandle(ctx, flags)
	if errno != 0 {
		return nil, 0, errno
	}
	return &folder{h.(fs.FileReaddirenter), h.(fs.FileReleasedirer), h.(fs.FileSeekdirer), n}, fuseFlags, 0
}

// folder is an open directory.
type folder struct {
	fs.FileReaddirenter
	fs.FileReleasedirer
	fs.FileSeekdirer
	node *node
}

func (f *folder) Fsyncdir(context.Context, uint32) syscall.Errno {
	if errno, _ := f.node.disk.strike("sync", f.node.path()); errno != 0 {
		return errno
	}
	f.node.disk.syncFolder(f.node.path())
	return 0
}

// file is an open file.
type file struct {
	*fs.LoopbackFile
	disk *disk
	ino  uint64
	path string // the path at the time the file was opened
}

func (n *node) file(h fs.FileHandle, ino uint64, path string) *file {
	return &file{h.(*fs.LoopbackFile), n.disk, ino, path}
}

func (f *file) Read(ctx context.Context, b []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	if errno, _ := f.disk.strikeAt("read", f.path, off); errno != 0 {
		return nil, errno
	}
	return f.LoopbackFile.Read(ctx, b, off)
}

func (f *file) Write(ctx context.Context, b []byte, off int64) (uint32, syscall.Errno) {
	errno, short := f.disk.strike("write", f.path)
	if errno != 0 && (!short || len(b) < 2) {
		return 0, errno
	}
	if errno != 0 {
		b = b[:len(b)/2]
	}
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.before(f.ino, f.path, off, int64(len(b)))
	return f.LoopbackFile.Write(ctx, b, off)
}

func (f *file) Allocate(ctx context.Context, off, size uint64, mode uint32) syscall.Errno {
	if errno, _ := f.disk.strike("alloc", f.path); errno != 0 {
		return errno
	}
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.before(f.ino, f.path, int64(off), 0)
	return f.LoopbackFile.Allocate(ctx, off, size, mode)
}

func (f *file) Fsync(ctx context.Context, _ uint32) syscall.Errno {
	errno, _ := f.disk.strike("sync", f.path)
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if errno != 0 {
		var out fuse.AttrOut
		if f.Getattr(ctx, &out) == 0 {
			f.disk.drop(f.ino, int64(out.Size))
		}
		return errno
	}
	f.disk.markSynced(f.ino)
	return 0
}

// PassthroughFd disables FUSE passthrough, which would bypass the faults.
func (f *file) PassthroughFd() (int, bool) { return 0, false }
