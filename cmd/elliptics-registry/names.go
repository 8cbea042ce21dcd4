package main

import (
	"context"
	"regexp"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// withAddress matches an image name that begins with a registry's host and port, such as
// "localhost:5000/team/app". It captures the rest of the name.
var withAddress = regexp.MustCompile(`^[^/@]+:[0-9]+/(.+)$`)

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

// checkRepository returns a usage error if a command-line argument is not a valid repository name.
func checkRepository(name string) error {
	if err := refuseAddress(name); err != nil {
		return err
	}
	if err := images.CheckRepository(name); err != nil {
		return cli.UsageError{Err: err}
	}
	return nil
}

// parseReference parses an argument of the form REPOSITORY[:TAG][@DIGEST]. The digest may be
// abbreviated.
func parseReference(s string) (images.ImageRef, error) {
	if err := refuseAddress(s); err != nil {
		return images.ImageRef{}, err
	}
	image, err := imageadmin.ParseReference(s)
	return image, asProblem(err)
}

// namesImage reports whether a reference names more than a repository.
func namesImage(image images.ImageRef) bool { return image.Tag != "" || image.Digest != "" }

// expandFromTags completes an abbreviated digest from the tags of its repository, and from known.
func expandFromTags(ctx context.Context, operator imageOperator, image images.ImageRef, known ...digest.Digest) (digest.Digest, error) {
	if !imageadmin.IsShort(image.Digest) {
		return image.Digest, nil
	}
	list, err := listImages(ctx, operator, images.ImageRef{Repository: image.Repository})
	if err != nil {
		return "", err
	}
	for _, tag := range list.Tags {
		known = append(known, tag.Digest)
	}
	d, err := imageadmin.Expand(image.Digest, known)
	return d, asProblem(err)
}
