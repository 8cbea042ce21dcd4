package target

import (
	"context"
	"regexp"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// withAddress matches an image name that begins with a registry's host and port, such as
// "localhost:5000/team/app", or with skopeo's prefix. It captures the rest of the name.
var withAddress = regexp.MustCompile(`^(?:docker://[^/]+|[^/@]+:[0-9]+)/(.+)$`)

// refuseAddress returns an error if an image name begins with a registry's address. Users often
// copy such names from a "docker push" command.
func refuseAddress(name string) error {
	if err := cli.RefuseURL(name); err != nil {
		return err
	}
	if m := withAddress.FindStringSubmatch(name); m != nil {
		return cli.Usagef("%q: omit the address of the registry: %s", name, m[1])
	}
	return nil
}

// CheckRepository returns a usage error if a command-line argument is not a valid repository name.
func CheckRepository(name string) error {
	if err := refuseAddress(name); err != nil {
		return err
	}
	if err := images.CheckRepository(name); err != nil {
		return cli.UsageError{Err: err}
	}
	return nil
}

// ParseReference parses an argument of the form REPOSITORY[:TAG][@DIGEST]. The digest may be
// abbreviated.
func ParseReference(s string) (images.ImageRef, error) {
	if err := refuseAddress(s); err != nil {
		return images.ImageRef{}, err
	}
	image, err := imageadmin.ParseReference(s)
	return image, AsProblem(err)
}

// NamesImage reports whether a reference names more than a repository.
func NamesImage(image images.ImageRef) bool { return image.Tag != "" || image.Digest != "" }

// ExpandFromTags completes an abbreviated digest from the tags of its repository, and from known.
func ExpandFromTags(ctx context.Context, operator ImageOperator, image images.ImageRef, known ...digest.Digest) (digest.Digest, error) {
	if !imageadmin.IsShort(image.Digest) {
		return image.Digest, nil
	}
	list, err := ListImages(ctx, operator, images.ImageRef{Repository: image.Repository})
	if err != nil {
		return "", err
	}
	for _, tag := range list.Tags {
		known = append(known, tag.Digest)
	}
	d, err := imageadmin.Expand(image.Digest, known)
	return d, AsProblem(err)
}

// ListImages joins all pages of a list.
func ListImages(ctx context.Context, operator ImageOperator, within images.ImageRef) (*imageadmin.ImageList, error) {
	page, err := operator.List(ctx, within, "")
	if err != nil {
		return nil, err
	}
	list := page.ImageList
	for page.Next != "" {
		if page, err = operator.List(ctx, within, page.Next); err != nil {
			return nil, err
		}
		list.Repositories = append(list.Repositories, page.Repositories...)
		list.Tags = append(list.Tags, page.Tags...)
	}
	return &list, nil
}
