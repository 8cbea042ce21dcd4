package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"

	textfile "github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// These intervals say how long credentials are cached before their source is read again.
const (
	rereadInterval = time.Second
	// processInterval is how long credentials are cached if the AWS profile obtains them by running
	// a program or by contacting a server.
	processInterval = time.Minute
)

var errNoProfile = errors.New("add it, or set AWS_PROFILE")

// credentialsFile provides the keys from an AWS credentials file, or from a directory with one file
// for each AWS_* variable, which is how Kubernetes mounts a Secret. It rereads the keys
// periodically, so that they can be rotated without a restart.
type credentialsFile struct {
	path, profile string
	expires       time.Time
}

func fileCredentials(path string) (*credentials.Credentials, string, error) {
	file := &credentialsFile{path: path, profile: cmp.Or(getenv("AWS_PROFILE"), "default")}
	_, err := file.read(nil)
	return credentials.New(file), path, err
}

func (f *credentialsFile) IsExpired() bool { return time.Now().After(f.expires) }

func (f *credentialsFile) Retrieve() (credentials.Value, error) {
	return f.RetrieveWithCredContext(nil)
}

func (f *credentialsFile) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := f.read(cc)
	if err != nil {
		return v, credentialsError{err}
	}
	return v, nil
}

func (f *credentialsFile) read(cc *credentials.CredContext) (v credentials.Value, err error) {
	interval := rereadInterval
	if info, statErr := os.Stat(f.path); statErr == nil && info.IsDir() {
		v, err = f.readDirectory()
	} else {
		v, interval, err = f.readProfile(cc)
	}
	if errors.As(err, new(*fs.PathError)) {
		return v, fmt.Errorf("cannot read the credentials for the bucket: %w", err)
	}
	if err == nil {
		f.expires = time.Now().Add(interval)
	}
	return v, err
}

func (f *credentialsFile) readDirectory() (credentials.Value, error) {
	v := credentials.Value{SignerType: credentials.SignatureV4}
	for _, file := range []struct {
		name     string
		to       *string
		optional bool
	}{{"AWS_ACCESS_KEY_ID", &v.AccessKeyID, false}, {"AWS_SECRET_ACCESS_KEY", &v.SecretAccessKey, false}, {"AWS_SESSION_TOKEN", &v.SessionToken, true}} {
		path := filepath.Join(f.path, file.name)
		text, err := textfile.ReadText(path)
		*file.to = strings.TrimSpace(string(text))
		switch {
		case file.optional && errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return v, err
		case !file.optional && *file.to == "":
			return v, fmt.Errorf("%s is empty; write the key into it", path)
		}
	}
	return v, nil
}

// readProfile returns the credentials of the profile, and how long to use them.
func (f *credentialsFile) readProfile(cc *credentials.CredContext) (v credentials.Value, interval time.Duration, err error) {
	text, err := textfile.ReadText(f.path)
	if err != nil {
		return v, 0, err
	}
	profile := findProfile(text, f.profile)
	v = credentials.Value{
		AccessKeyID: profile["aws_access_key_id"], SecretAccessKey: profile["aws_secret_access_key"], SessionToken: profile["aws_session_token"],
		SignerType: credentials.SignatureV4,
	}
	switch {
	case v.AccessKeyID != "" && v.SecretAccessKey != "":
		return v, rereadInterval, nil
	case profile["credential_process"] != "" || profile["sso_role_name"] != "":
		v, err = (&credentials.FileAWSCredentials{Filename: f.path, Profile: f.profile}).RetrieveWithCredContext(cc)
		if err != nil || v.AccessKeyID == "" {
			// Do not include err in the message, because it may quote a secret.
			return v, 0, fmt.Errorf(`the profile %q in %s gave no credentials; check its credential_process, or run "aws sso login"`, f.profile, f.path)
		}
		return v, processInterval, nil
	case profile["role_arn"] != "":
		return v, 0, fmt.Errorf(`the profile %q in %s has role_arn, which is not supported; choose a profile with keys, or with a credential_process`, f.profile, f.path)
	}
	return v, 0, fmt.Errorf("%s has no section [%s] with aws_access_key_id and aws_secret_access_key; %w", f.path, f.profile, errNoProfile)
}

// findProfile returns the settings of a profile, with lowercase keys, or nil if there is no such
// profile. As in the AWS SDKs, # and ; begin an inline comment only after a space or a tab.
func findProfile(text []byte, name string) map[string]string {
	options := ini.LoadOptions{InsensitiveKeys: true, SpaceBeforeInlineComment: true, IgnoreContinuation: true, SkipUnrecognizableLines: true}
	normalize := strings.NewReplacer("\r", "\n", "\t#", " #", "\t;", " ;")
	file, err := ini.LoadSources(options, []byte(normalize.Replace(string(text))))
	if err != nil { // Discard the parser's error, because it could quote the secret key.
		return nil
	}
	for _, title := range []string{name, "profile " + name} {
		if section, err := file.GetSection(title); err == nil {
			return section.KeysHash()
		}
	}
	return nil
}
