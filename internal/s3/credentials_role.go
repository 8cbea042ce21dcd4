package s3

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	roleTimeout = 10 * time.Second
	// roleRetryInterval is how long to wait after a failed renewal of credentials before trying
	// again. It applies only while the previous credentials are still valid.
	roleRetryInterval = 30 * time.Second
)

// hasRoleVariables reports whether the environment shows that EKS or ECS has given this process an
// IAM role. It cannot detect the role of an EC2 instance, because that would require a query to the
// metadata service.
func hasRoleVariables() bool {
	return getenv("AWS_WEB_IDENTITY_TOKEN_FILE")+getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")+getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != ""
}

func roleCredentials() (*credentials.Credentials, string, error) {
	// Trust the system's CAs in addition to AWS_CA_BUNDLE, because the bucket may use a private CA
	// while STS uses a public one.
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	transport, err := newTransport(roots)
	if err != nil {
		return nil, "", err
	}
	iam := &credentials.IAM{Client: &http.Client{Timeout: roleTimeout, Transport: transport}}
	if getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "" {
		iam.Endpoint = stsEndpoint()
	}
	return credentials.New(&role{source: iam}), "the cloud role", nil
}

// stsEndpoint returns the URL of STS, or "" if minio-go's choice is right. Unlike the AWS SDKs, it
// ignores AWS_ENDPOINT_URL, which existing installations set to a server that offers only S3.
func stsEndpoint() string {
	if endpoint := getenv("AWS_ENDPOINT_URL_STS"); endpoint != "" {
		return endpoint
	}
	if region := getenv("AWS_REGION"); strings.HasPrefix(region, "eusc-") {
		return "https://sts." + region + ".amazonaws.eu"
	}
	return ""
}

// role provides the temporary credentials of an IAM role. minio-go renews them before they expire.
// If a renewal fails, role keeps returning the previous credentials for as long as they are valid.
type role struct {
	source credentials.Provider
	last   credentials.Value
	retry  time.Time // no renewal is attempted before this time
}

func (r *role) IsExpired() bool { return time.Now().After(r.retry) && r.source.IsExpired() }

func (r *role) Retrieve() (credentials.Value, error) { return r.RetrieveWithCredContext(nil) }

func (r *role) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := r.source.RetrieveWithCredContext(cc)
	if err == nil {
		r.last = v
		return v, nil
	}
	if left := time.Until(r.last.Expiration); left > 0 {
		r.retry = time.Now().Add(min(left, roleRetryInterval))
		return r.last, nil
	}
	return v, credentialsError{fmt.Errorf("cannot obtain the credentials of the cloud role (%s); check that this pod or instance has a role, and can reach its issuer", excerpt(err.Error()))}
}
