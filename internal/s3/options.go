package s3

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Options select a bucket, and the server that has it. Empty fields fall back to the standard
// environment variables of AWS.
type Options struct {
	// URL is s3://BUCKET or s3://BUCKET/PREFIX.
	URL string
	// Endpoint is the URL of the server. Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or
	// Amazon's own S3 service.
	Endpoint string
	// Region is the bucket's region. Default: AWS_REGION, AWS_DEFAULT_REGION, or the region that
	// the server reports.
	Region string
	// Credentials selects the source of the credentials. It is the constant CloudRole, the path of
	// an AWS credentials file, or the path of a directory with one file for each AWS_* variable.
	// Default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_SHARED_CREDENTIALS_FILE, the files
	// in ~/.aws, or the IAM role of the Kubernetes pod or ECS task.
	Credentials string
	// RoleByDefault falls back to the IAM role of the EC2 instance if Credentials is empty and no
	// other credentials are found.
	RoleByDefault bool
	// Addressing says where requests carry the bucket's name: "virtual" puts it into the host name,
	// and "path" puts it into the URL path. Default: "virtual" for AWS, Google, and Alibaba.
	Addressing string
	// Encryption is the server-side encryption that uploads ask for: AES256, aws:kms, or the ARN of
	// a KMS key. Default: the bucket's own setting.
	Encryption string
}

var lookups = map[string]minio.BucketLookupType{"path": minio.BucketLookupPath, "virtual": minio.BucketLookupDNS}

// New returns a Client. It reads the credentials, but contacts no server.
func New(opt Options) (Client, error) {
	transport, err := newTransport(x509.NewCertPool())
	if err != nil {
		return nil, err
	}
	return newClient(opt, transport)
}

func newClient(opt Options, transport http.RoundTripper) (Client, error) {
	location, err := ParseURL(opt.URL)
	if err != nil {
		return nil, err
	}
	endpoint, err := ParseEndpoint(cmp.Or(opt.Endpoint, getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil {
		return nil, fmt.Errorf("the bucket's endpoint: %w", err)
	}
	encryption, err := parseEncryption(opt.Encryption)
	if err != nil {
		return nil, err
	}
	creds, source, err := findCredentials(opt)
	if err != nil {
		return nil, err
	}
	region := cmp.Or(opt.Region, getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION"))
	versions := &versionDetector{RoundTripper: transport}
	core, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds: creds, Secure: endpoint.Scheme == "https", Transport: versions, MaxRetries: attempts,
		Region: region, BucketLookup: lookups[opt.Addressing],
	})
	if err != nil {
		return nil, fmt.Errorf("the bucket's endpoint: %w", err)
	}
	chooseAWSHost(core.Client, endpoint, location.Bucket, region)
	return &client{
		core: core, location: location, endpoint: endpoint.String(), credentials: source,
		encryption: encryption, versions: versions, downloadTimeout: downloadTimeout,
	}, nil
}

func parseEncryption(setting string) (encrypt.ServerSide, error) {
	switch {
	case setting == "":
		return nil, nil
	case strings.EqualFold(setting, "AES256"):
		return encrypt.NewSSE(), nil
	case strings.EqualFold(setting, "aws:kms"):
		return encrypt.NewSSEKMS("", nil)
	case strings.HasPrefix(setting, "arn:"):
		return encrypt.NewSSEKMS(setting, nil)
	}
	return nil, errors.New("bucket.encryption: bad value; expected AES256, aws:kms, or the ARN of a KMS key")
}

var (
	// awsHost matches the host names of Amazon S3's global endpoint and of its ordinary regional
	// endpoints, such as s3.eu-west-1.amazonaws.com.
	awsHost = regexp.MustCompile(`^s3(\.dualstack)?(\.[a-z0-9-]+)?\.amazonaws\.com$`)
	// awsRegion matches the names of ordinary AWS regions, such as eu-west-1, including those in
	// China and those of the European Sovereign Cloud.
	awsRegion = regexp.MustCompile(`^([a-z]{2}|eusc-[a-z]{2})-[a-z]+-[0-9]+$`)
)

// chooseAWSHost makes minio-go use the same host as the AWS SDKs. That avoids two problems with
// minio-go's own choice. It prefers dual-stack hosts, which bypass a VPC's interface endpoints, and
// it falls back to us-east-1 for a region that is missing from its built-in table.
func chooseAWSHost(c *minio.Client, endpoint *url.URL, bucket, region string) {
	dualStack := strings.Contains(endpoint.Host, ".dualstack.") || strings.EqualFold(getenv("AWS_USE_DUALSTACK_ENDPOINT"), "true")
	c.SetS3EnableDualstack(dualStack)

	region = cmp.Or(region, s3utils.GetRegionFromURL(*endpoint))
	isOrdinary := awsHost.MatchString(endpoint.Host) && awsRegion.MatchString(region) && !strings.HasPrefix(region, "cn-")
	// Keep minio-go's choice for other S3 servers, for special AWS endpoints, and for AWS's regions
	// in China. Also keep it if the bucket's name contains a dot, because the override below does
	// not work with such names.
	if !isOrdinary || strings.Contains(bucket, ".") {
		return
	}
	service, domain := "s3", "amazonaws.com"
	if dualStack {
		service = "s3.dualstack"
	}
	if strings.HasPrefix(region, "eusc-") {
		domain = "amazonaws.eu"
	}
	// Despite its name, this call does not enable Transfer Acceleration. It only makes minio-go use
	// the given host instead of its table of regional hosts.
	c.SetS3TransferAccelerate(service + "." + region + "." + domain)
}

// newTransport returns an HTTP transport. If AWS_CA_BUNDLE is set, the transport trusts the CAs in
// that file and those in roots. Otherwise it trusts only the system's CAs.
func newTransport(roots *x509.CertPool) (*http.Transport, error) {
	t, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	// Keep enough connections for reuse by a restore, which runs 64 transfers at once by default.
	t.MaxIdleConnsPerHost = 64
	if file := getenv("AWS_CA_BUNDLE"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
		}
		if !roots.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %s contains no certificate in PEM format", file)
		}
		t.TLSClientConfig.RootCAs = roots
	}
	return t, nil
}
