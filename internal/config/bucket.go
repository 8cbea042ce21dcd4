package config

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// Bucket is the bucket section: the S3 bucket that the registry is continuously backed up to. Empty
// fields fall back to the environment variables of AWS; see s3.Options.
type Bucket struct {
	URL      string // s3://BUCKET/PREFIX
	Endpoint string `is:"url"`
	Region   string
	// Credentials selects the AWS credentials. It is the path of an AWS credentials file, the path
	// of a directory that has one file for each AWS_* variable, or the word "aws", which selects
	// the machine's cloud role.
	Credentials string `is:"path"`
	Addressing  string `is:"path|virtual"`
	// Encryption selects the server-side encryption of uploaded objects: AES256, aws:kms, or the
	// ARN of a KMS key. If it is empty, the bucket's default applies.
	Encryption string
	// History is how far back in time a restore can go. Default: DefaultHistory.
	History time.Duration `is:"days"`
	// Local limits the total size of the layers that each machine keeps on its disk. Layers beyond
	// the limit are stored only in the bucket. If Local is 0, the disks keep every layer.
	Local Size
	// Restore makes an empty registry recover from the backup in the bucket when it starts.
	Restore bool
	// Setup is the older form of Config.Setup. Only a recovery checks it.
	Setup string
	// AskOwner makes a recovery first ask whether the registry that owns the bucket still runs. If
	// that registry answers, the recovery is refused. Default: true.
	AskOwner *bool
	// StopTimeout is how long a stopping server waits for the backup of its last changes. Default:
	// DefaultStopTimeout.
	StopTimeout time.Duration
}

// SetupValue returns the value with which "init" has marked the file, under either key, or "".
func (c *Config) SetupValue() string { return cmp.Or(c.Setup, c.Bucket.Setup) }

// DefaultStopTimeout is the default of Bucket.StopTimeout.
const DefaultStopTimeout = 10 * time.Second

// DefaultHistory is the default of Bucket.History.
const DefaultHistory = 7 * 24 * time.Hour

// minLocal is the smallest valid Bucket.Local, in bytes. A smaller value probably lacks its unit.
const minLocal = 16 << 20

// checkBucket checks the bucket section. It does not check the bucket's URL, because a command-line
// flag can still supply the URL. Package options checks the URL later.
func (d *decoder) checkBucket(c *Config) {
	if d.given("bucket.history") && c.Bucket.History < 24*time.Hour {
		d.refuse("bucket.history", "must be at least 1d, because hourly snapshots are kept for a day")
	}
	if d.given("bucket.local") && c.Bucket.Local < minLocal {
		d.refuse("bucket.local", "bad value: it must be at least 16MiB; to keep all layers on the disk, remove the key")
	}
	d.noEffect(c.Proxy.RemoteURL != "", "in a pull-through cache, because mirrored images are not backed up", "bucket.", "url")
	if c.Bucket.URL != "" && c.Storage.Maintenance.ReadOnly.Enabled {
		d.warn("bucket", `while storage.maintenance.readonly is enabled, only "bucket sync" updates the backup`)
	}
}

// s3Advice returns the error text for a configuration that has Distribution's storage.s3 section.
// The text suggests the equivalent settings of this registry, filled in from section, which may be
// nil.
//
// The section is not translated automatically, because its users assume that the local disk is
// disposable, whereas this registry needs its disk.
func s3Advice(section *yaml.Node) string {
	value := func(key string) string {
		s, _ := yamldoc.Text(yamldoc.Get(section, key))
		return s
	}
	name, settings := cmp.Or(value("bucket"), "BUCKET"), ""
	if endpoint := value("regionendpoint"); endpoint != "" {
		switch {
		case strings.Contains(endpoint, "://"):
		case strings.EqualFold(value("secure"), "false"):
			endpoint = "http://" + endpoint
		default:
			endpoint = "https://" + endpoint
		}
		settings += ", endpoint: " + WithoutLogin(endpoint)
	}
	if region := value("region"); region != "" {
		settings += ", region: " + region
	}
	return fmt.Sprintf(`this registry needs a disk, and uses a bucket as its backup and for layers beyond bucket.local; set storage.%s.embedded to a directory, `+
		`add "bucket: {url: s3://%s/elliptics-registry%s}", and copy the images with "import s3://%s"`,
		Name, name, settings, path.Join(name, value("rootdirectory")))
}
