// Package s3 is a small client for the objects below one prefix of an S3 bucket. It uses only the
// operations that all S3 servers implement in the same way: it sends no conditional requests and no
// checksum trailers, and it never copies objects.
package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"
)

// Client accesses the objects below a prefix. All keys are relative to that prefix. A Client is
// safe for concurrent use, gives each request a deadline, and retries temporary failures for a few
// seconds. A request that has failed may still be executed later.
//
// Every error of the server or the network matches ErrNotFound or ErrUnavailable.
type Client interface {
	// Put stores an object.
	Put(ctx context.Context, key string, content []byte) error
	// Get returns a reader for at most length bytes of an object, starting at offset. A negative
	// length reads to the end. The returned size is that of the whole object.
	Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error)
	// Delete removes an object. It succeeds if the object does not exist.
	Delete(ctx context.Context, key string) error
	// List calls f for each object whose key begins with prefix, in the order of the keys.
	List(ctx context.Context, prefix string, f func(Object) error) error

	// StartUpload starts a multipart upload.
	StartUpload(ctx context.Context, key string) (Upload, error)
	// PutPart stores a part of an upload, and returns its ETag. Numbers begin with 1.
	PutPart(ctx context.Context, u Upload, number int, content []byte) (etag string, err error)
	// Parts returns the ETags of the stored parts of an upload, by their numbers.
	Parts(ctx context.Context, u Upload) (map[int]string, error)
	// FinishUpload creates the object from the parts with the given ETags, in that order.
	FinishUpload(ctx context.Context, u Upload, etags []string) error
	// AbortUpload discards an upload. It succeeds if the upload does not exist.
	AbortUpload(ctx context.Context, u Upload) error
	// Uploads returns the unfinished multipart uploads. On a MinIO server, the result is empty,
	// because MinIO cannot list uploads by prefix. MinIO removes abandoned uploads by itself.
	Uploads(ctx context.Context) ([]Upload, error)

	// String returns the location, as in s3://bucket/prefix.
	String() string
}

// Object describes a stored object, as Client.List reports it.
type Object struct {
	Key      string
	Size     int64     // in bytes
	Modified time.Time // according to the server's clock
}

// Upload identifies a multipart upload.
type Upload struct {
	Key     string    `json:"key"`
	ID      string    `json:"id"`
	Started time.Time `json:"-"` // according to the server's clock; set only by Client.Uploads
}

var (
	// ErrNotFound means that the bucket exists, but the object or the upload does not.
	ErrNotFound = fs.ErrNotExist
	// ErrUnavailable matches every other failure of a request, such as a timeout, a missing
	// permission, or a missing bucket. Such a failure says nothing about the object.
	ErrUnavailable = errors.New("the bucket is unavailable")
	// ErrRefused means that the server rejects a request for a reason that a retry does not remove,
	// such as a missing permission or a disabled encryption key. Such an error matches
	// ErrUnavailable too.
	ErrRefused = errors.New("the bucket refuses the request")
	// ErrArchived means that an object is in a storage class that cannot be read at once. Such an
	// error matches ErrRefused too.
	ErrArchived = errors.New("the object is archived")
	// ErrUnreadable means that the server has an object, but cannot read it from its disks. They
	// may only be offline, so such an error matches ErrUnavailable too, and never proves a loss.
	ErrUnreadable = errors.New("the bucket cannot read the object")
)

// Read returns the content of an object. It fails if the object has more than limit bytes.
func Read(ctx context.Context, c Client, key string, limit int64) ([]byte, error) {
	r, size, err := Open(ctx, c, key)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if size > limit {
		return nil, fmt.Errorf("%s/%s has %d bytes, but at most %d were expected", c, key, size, limit)
	}
	content := make([]byte, size)
	_, err = io.ReadFull(r, content)
	return content, err
}

// Probe reads the first byte of a nonempty object. A listing does not prove that an object
// can be read, because it may be archived, or its encryption key may be disabled.
func Probe(ctx context.Context, c Client, key string) error {
	r, _, err := OpenRange(ctx, c, key, 0, 1)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}
