package options

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// Bucket returns the bucket that the registry is backed up to, or nil if it has none. It reads the
// credentials, but contacts no server.
func Bucket(s *config.Settings) (*layout.Bucket, error) {
	section := s.Config.Bucket
	switch {
	case section == config.Bucket{}:
		return nil, nil
	case section.URL == "":
		return nil, errors.New("bucket.url: missing; give the location of the backup, as in s3://images/production")
	case section.Restore && s.Storage.Embedded == "":
		return nil, errors.New(`bucket.restore: only a single server or a cluster can recover by itself; fill new Elliptics groups with "restore"`)
	case section.Local > 0 && s.Storage.Embedded == "":
		return nil, errors.New("bucket.local: Elliptics groups cannot evict layers; remove this key to use the bucket as a backup")
	}
	if _, err := s3.ParseURL(section.URL); err != nil {
		return nil, fmt.Errorf("bucket.url: %w", err)
	}
	return BucketAt(s.Config, section.URL)
}

// BucketAt returns the bucket at a URL. It normally uses the endpoint, the credentials, and the
// other S3 settings of the configuration's bucket section. If that section names a different bucket
// than the URL does, these settings are ignored, because the two buckets may be on different
// servers.
func BucketAt(c *config.Config, url string) (*layout.Bucket, error) {
	location, err := s3.ParseURL(url)
	if err != nil {
		return nil, err
	}
	opt := s3.Options{URL: url, RoleByDefault: c.Bucket.Credentials == s3.CloudRole}
	if own, err := s3.ParseURL(c.Bucket.URL); err != nil || own.Bucket == location.Bucket {
		opt.Endpoint = c.Bucket.Endpoint
		opt.Region = c.Bucket.Region
		opt.Credentials = c.Bucket.Credentials
		opt.Addressing = c.Bucket.Addressing
		opt.Encryption = c.Bucket.Encryption
	}
	client, err := s3.New(opt)
	if err != nil {
		return nil, err
	}
	return layout.New(client), nil
}

// BucketHistory returns how far back a restore from the bucket can go.
func BucketHistory(c *config.Config) time.Duration {
	return cmp.Or(c.Bucket.History, config.DefaultHistory)
}

// BucketLocal splits the disk budget bucket.local into two parts, in bytes. resident is for the
// blobs that stay on the local disk. cache is for temporary copies of evicted blobs, which are
// otherwise only in the bucket.
func BucketLocal(c *config.Config) (resident, cache int64) {
	cache = int64(c.Bucket.Local) / 4
	return int64(c.Bucket.Local) - cache, cache
}
