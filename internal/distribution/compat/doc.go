// Package compat lets the registry take the place of CNCF Distribution (registry:2 or registry:3)
// in an existing deployment. It finds the configuration file, and imports the images on the volume.
// It never changes Distribution's files, so the owner can go back, or run both for a while.
//
// The package uses these terms:
//
//   - The compat image is the container image that has the conventions of Distribution's image.
//   - The volume is the root directory of Distribution's filesystem driver.
//   - A link is Distribution's file for a manifest or a tag (see package distfs).
//   - A receipt lists the imported links of one repository. It is a JSON file in the data
//     directory, and is written after the images, so an interrupted import repeats some work.
//   - A link is pending if it differs from its receipt. Only pending links are imported, so an
//     image that was deleted here stays deleted. Deletions in Distribution are not copied.
//   - A manifest is rewritten if the time of its data has changed since the receipt. Distribution
//     writes that file once, so a copy was put back, and the times of its links indicate no pushes.
package compat
