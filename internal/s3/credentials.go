package s3

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// CloudRole is the value of Options.Credentials that selects the IAM role of the Kubernetes pod,
// the ECS task, or the EC2 instance.
const CloudRole = "aws"

// credentialsError is a failure to obtain credentials, as opposed to a failure of the bucket.
type credentialsError struct{ error }

// ErrNoCredentials means that no variable, file, or role supplies a key.
var ErrNoCredentials = errors.New("no credentials for the bucket; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
	"or AWS_SHARED_CREDENTIALS_FILE, or set REGISTRY_BUCKET_CREDENTIALS=aws for the role of a cloud instance")

// getenv returns an environment variable without surrounding white space, because values from
// secret stores often end with a newline.
func getenv(name string) string { return strings.TrimSpace(os.Getenv(name)) }

func isKeyDirectory(path string) bool {
	_, err := os.Stat(filepath.Join(path, "AWS_ACCESS_KEY_ID"))
	return path != "" && err == nil
}

// findCredentials returns the credentials that the options select, and a description of their
// source for messages. It contacts no server.
func findCredentials(opt Options) (*credentials.Credentials, string, error) {
	if opt.Credentials == CloudRole {
		return roleCredentials()
	}
	// A pod can receive the same Kubernetes Secret both as environment variables and as a mounted
	// directory. Prefer the directory, because only its files are updated when the Secret changes.
	if dir := getenv("AWS_SHARED_CREDENTIALS_FILE"); opt.Credentials == "" && isKeyDirectory(dir) {
		return fileCredentials(dir)
	}
	id, secret := getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY")
	if opt.Credentials == "" && (id != "" || secret != "") {
		if id == "" || secret == "" {
			return nil, "", errors.New("only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY is set; set both")
		}
		return credentials.NewStaticV4(id, secret, getenv("AWS_SESSION_TOKEN")), "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", nil
	}
	if path := cmp.Or(opt.Credentials, getenv("AWS_SHARED_CREDENTIALS_FILE")); path != "" {
		return fileCredentials(path)
	}
	home, _ := os.UserHomeDir() // Without a home directory, no file is found.
	dir := filepath.Join(cmp.Or(home, "/nonexistent"), ".aws")
	creds, source, err := fileCredentials(filepath.Join(dir, "credentials"))
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errNoProfile) {
		return creds, source, err
	}
	creds, source, configErr := fileCredentials(cmp.Or(getenv("AWS_CONFIG_FILE"), filepath.Join(dir, "config")))
	switch {
	case configErr == nil:
		return creds, source, nil
	case opt.RoleByDefault || hasRoleVariables():
		return roleCredentials()
	case !errors.Is(configErr, fs.ErrNotExist) && !errors.Is(configErr, errNoProfile):
		return nil, "", configErr
	case errors.Is(err, errNoProfile):
		return nil, "", err
	}
	return nil, "", ErrNoCredentials
}
