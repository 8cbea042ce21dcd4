openapi: 3.1.0
info:
  title: elliptics-registry JSON API
  version: "1"
  description: |
    This API can read and do everything that the web pages can. The OCI Distribution API
    below /v2/ has its own specification.

    Responses are JSON unless the Accept header asks for text/html. Slashes in a path
    parameter may be sent as they are. A GET response has a Warning header for each query
    parameter that was ignored. Later versions may add fields to responses, but do not rename
    or remove any.

    The routes below /ui/commands/ return the JSON output of the commands with the same names.
    Such a request can run for 30 minutes, and /ui/commands/rm takes up to 20,000 images.
servers:
  - url: ..
security:
  - basic: []
  - bearer: []
  - session: []
  - {}

paths:
  /ui/:
    get:
      operationId: listRepositories
      summary: List repositories
      parameters:
        - {name: q, in: query, schema: {type: string}, description: Words to search for in names.}
        - {name: in, in: query, schema: {type: string}, description: "A namespace, such as shop/."}
        - {name: sort, in: query, schema: {enum: [pushed, name, size, tags, pulled]}, description: The order.}
        - {name: reverse, in: query, schema: {enum: [1]}, description: Reverses the order.}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of rows. The default is 50.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Repositories"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/repository/{name}:
    get:
      operationId: getRepository
      summary: List the tags of a repository
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: The repository.}
        - {name: q, in: query, schema: {type: string}, description: Text to search for in tags.}
        - {name: sort, in: query, schema: {enum: [pushed, version]}, description: The order.}
        - {name: reverse, in: query, schema: {enum: [1]}, description: Reverses the order.}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/RepositoryPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/untagged/{name}:
    get:
      operationId: listUntagged
      summary: List the untagged images of a repository, and preview their cleanup
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: The repository.}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: "n", in: query, schema: {type: integer, enum: [50, 1000]}, description: The number of images on a page.}
        - {name: digest_tagged, in: query, schema: {type: string, enum: ["false", "true"]}, description: Includes the images that have lost all tags but sha256-HEX.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/UntaggedPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/untagged/delete:
    post:
      operationId: deleteUntagged
      summary: Delete the untagged images that are not spared
      description: >-
        Handles up to 1,000 images. Repeat the request with the returned cleanup until left is 0.
        It requires the permissions pull and delete.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/CleanupRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/CleanupResult"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/untagged/restore:
    post:
      operationId: restoreUntagged
      summary: Undo a cleanup of untagged images
      description: >-
        Handles up to 1,000 images. Repeat the request with the returned cleanup until left is 0.
        It requires the permissions pull, push, and delete.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/CleanupRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/CleanupResult"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/image/{reference}:
    get:
      operationId: getImage
      summary: Describe an image
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Image"}}}
        "404":
          description: The image is unknown, hidden from the user, or deleted.
          content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/Problem"}, {$ref: "#/components/schemas/Gone"}]}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/packages/{reference}:
    get:
      operationId: listPackages
      summary: List the packages of an image
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
        - {name: q, in: query, schema: {type: string}, description: Words to search for.}
        - {name: sbom, in: query, schema: {type: string}, description: "The digest of an SBOM, if the image has several."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Packages"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/compare:
    get:
      operationId: compareImages
      summary: Compare two images
      parameters:
        - {name: from, in: query, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: to, in: query, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: repository, in: query, schema: {type: string}, description: "The repository, if from and to are only tags or digests."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Comparison"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/files/{reference}:
    get:
      operationId: listFiles
      summary: List a directory of an image
      description: >-
        The request needs a login if the registry has logins, and counts as no pull. It waits up to
        five minutes for the layers, and then gets 503. A repetition within ten seconds keeps the
        progress. An image that exceeds a limit, or has a missing, foreign, encrypted, or damaged
        layer, gets 409.
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
        - {name: path, in: query, schema: {type: string}, description: "A directory or a file, escaped like the paths in the response. Symbolic links are followed. The default is /."}
        - {name: q, in: query, schema: {type: string}, description: "Selects the paths, at any depth, whose names contain all of these words. A word with a slash is matched against the whole path."}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of rows. The default is 50.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/FilesPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/compare/files:
    get:
      operationId: compareFiles
      summary: Compare the files of two images
      description: The request waits and fails like listFiles.
      parameters:
        - {name: from, in: query, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: to, in: query, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: repository, in: query, schema: {type: string}, description: "The repository, if from and to are only tags or digests."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
        - {name: path, in: query, schema: {type: string}, description: "A directory or a file, escaped like the paths in the response. Symbolic links are followed. The default is /."}
        - {name: q, in: query, schema: {type: string}, description: "Selects the paths, at any depth, whose names contain all of these words. A word with a slash is matched against the whole path."}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of rows. The default is 50.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/FileComparison"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/derived/{reference}:
    get:
      operationId: listDerivedImages
      summary: List the tagged images that are built on an image
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of rows. The default is 50.}
        - {name: wait, in: query, schema: {enum: [1]}, description: Makes the HTML page wait for slow results. A request for JSON always waits.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/DerivedPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/used/{reference}:
    get:
      operationId: listUses
      summary: List an image's copies, the images that extend it, their environments, and their pullers
      description: It requires pull in the repository. The image may be blocked, or deleted but restorable.
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: before, in: query, schema: {type: string, format: date-time}, description: "Continues the search for pullers, from the field next of its coverage."}
        - {name: wait, in: query, schema: {enum: [1]}, description: Makes the HTML page wait for slow results. A request for JSON always waits.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/UsedPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/search:
    get:
      operationId: search
      summary: Search all repositories
      parameters:
        - {name: q, in: query, required: true, schema: {type: string}, description: "A part of a repository, tag, or package name, a package with its versions, or a list of vulnerabilities, digests, package URLs, and Maven coordinates. A text that cannot be evaluated gets status 400."}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of hits. The default is 50.}
        - {name: wait, in: query, schema: {enum: [1]}, description: Makes the HTML page wait for slow results. A request for JSON always waits.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/SearchPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/vulnerabilities:
    get:
      operationId: listVulnerabilities
      summary: List the vulnerabilities of all images, the most urgent first
      parameters:
        - {name: severity, in: query, schema: {enum: [critical, high, medium, low, unknown]}, description: Lists only this severity.}
        - {name: page, in: query, schema: {type: integer}, description: "The page number, from 1."}
        - {name: n, in: query, schema: {enum: [50, 500]}, description: The number of vulnerabilities. The default is 50.}
        - {name: wait, in: query, schema: {enum: [1]}, description: Makes the HTML page wait for slow results. A request for JSON always waits.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/VulnerabilitiesPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/findings/{reference}:
    get:
      operationId: listFindings
      summary: List the vulnerabilities of an image
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: platform, in: query, schema: {type: string}, description: "The platform of an index, such as linux/arm64."}
        - {name: q, in: query, schema: {type: string}, description: Words to search for.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/FindingsPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/scans:
    get:
      operationId: listDueImages
      summary: List the images that the user should scan next
      description: For 30 seconds, the first image of each answer, also of /ui/scans/urgent, is listed last among its equals. The copies of a digest that needs a rescan follow each other.
      parameters:
        - {name: max_age, in: query, schema: {type: integer, minimum: 1}, description: Also lists every image whose last scan is more than this many seconds old.}
        - {name: vex, in: query, schema: {type: string}, description: "The fingerprint of the scanner's VEX documents, if it has any. An image is due if its report has another one."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/DueImages"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/scans/urgent:
    get:
      operationId: listUrgentImages
      summary: List the images whose pulls wait for their first scan
      description: Unlike /ui/scans, this request is cheap. Both make pulls wait for scans during the next 20 minutes.
      parameters:
        - {name: wait, in: query, schema: {type: integer, minimum: 1}, description: "If there are no such images, waits this many seconds for one, but at most 15."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/UrgentImages"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/scans/{reference}:
    post:
      operationId: storeScan
      summary: Store the outcome of a scan
      description: Requires the scan permission. The body can have up to 32 MiB.
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME@DIGEST of a platform image."}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/StoreScanRequest"}}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ScanStatus"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/file/{reference}:
    get:
      operationId: downloadFile
      summary: Download a file of an artifact
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME@DIGEST, with the digest of the file."}
      responses:
        "200":
          description: The file, up to 64 MiB.
          content: {application/octet-stream: {}}
        default: {$ref: "#/components/responses/Error"}

  /ui/download/{reference}:
    get:
      operationId: downloadImage
      summary: Download one platform of an image for docker load or podman load
      description: >-
        The download counts as a pull. A refused login gets 401, and a pull rule causes 403, or 503
        while it cannot decide. Artifacts, cached repositories, and images with foreign layers or
        with digests other than SHA-256 get 409. Ranges are ignored, and a failure during the
        transfer breaks the connection.
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG, or NAME@DIGEST for an image without a name."}
        - {name: platform, in: query, schema: {type: string}, description: "A platform of an index, such as linux/arm64, or its digest. The default is linux/amd64, or else the first. A platform that the image lacks gets 404."}
        - {name: digest, in: query, schema: {type: string}, description: "The digest that the tag must have. Otherwise, the request gets 409."}
      responses:
        "200":
          description: An OCI layout with Docker's manifest.json.
          content: {application/x-tar: {}}
        default: {$ref: "#/components/responses/Error"}

  /ui/space:
    get:
      operationId: getSpace
      summary: Show space and quota usage
      parameters:
        - {name: refresh, in: query, schema: {enum: [1]}, description: Calculates the sizes again.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/SpacePage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/free:
    get:
      operationId: previewFree
      summary: Preview freeing space in a quota
      parameters:
        - {name: scope, in: query, required: true, schema: {type: string}, description: "The scope of the quota, as in /ui/space."}
        - {name: repository, in: query, schema: {type: string}, description: Limits the preview to one repository.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/FreePlan"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: freeSpace
      summary: Permanently remove deleted images
      description: >-
        Removes all deleted images of the repositories, which cannot be undone. It requires the
        permissions pull, push, and delete.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/FreeSpaceRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Freed"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/delete:
    get:
      operationId: previewDelete
      summary: Preview a deletion
      parameters:
        - {name: repository, in: query, required: true, schema: {type: string}, description: The repository.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: Tags to delete.}
        - {name: untag, in: query, schema: {type: array, items: {type: string}}, description: Tags to delete without their images.}
        - {name: digest, in: query, schema: {type: array, items: {type: string}}, description: Images to delete.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Deletion"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: delete
      summary: Delete tags and images
      description: >-
        Deletes up to 100 tags and images in the order tag, untag, digest, and stops at the first
        failure. It requires the permissions pull and delete.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/DeleteRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/DeleteResult"}}}
        "404":
          description: The repository or all selected entries do not exist.
          content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/Problem"}, {$ref: "#/components/schemas/DeleteResult"}]}}}
        "409":
          description: A rule protects a tag, a tag has changed, an index needs the image, or an image is running and yes is not set.
          content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/Problem"}, {$ref: "#/components/schemas/DeleteResult"}]}}}
        "503":
          description: The storage failed.
          content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/Problem"}, {$ref: "#/components/schemas/DeleteResult"}]}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/deleted:
    get:
      operationId: listDeleted
      summary: List deleted images
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Deleted"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/exceptions:
    get:
      operationId: listExceptions
      summary: List the approved exceptions to pull rules
      description: A user sees the exceptions that the user may withdraw, and those for a repository that the user may pull.
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ExceptionList"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/exceptions/add:
    post:
      operationId: addException
      summary: Approve an exception to a pull rule
      description: The rule must list the user under approvers. The status is 409 if there are too many exceptions.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AddExceptionRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Exception"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/exceptions/withdraw:
    post:
      operationId: withdrawException
      summary: End an approved exception permanently
      description: The user must be an approver of the rule, or have the permission admin.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/WithdrawExceptionRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Exception"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/refusals:
    get:
      operationId: listRefusals
      summary: List recently pulled images that violate a pull rule
      description: The status is 404 if the registry has no pull rules.
      parameters:
        - {name: refresh, in: query, schema: {enum: [1]}, description: Checks the images again.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Refusals"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/waiting:
    get:
      operationId: listWaitingImages
      summary: List the images that delayed tags of the mirror do not serve yet
      description: The status is 404 if no upstream registry has a delay.
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/WaitingImages"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/commands/name:
    get:
      operationId: resolveName
      summary: Find the stored name of a repository
      description: The other routes need this name for a mirrored repository. The repository need not exist.
      parameters:
        - {name: repository, in: query, required: true, schema: {type: string}, description: "A name such as docker.io/alpine."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ResolvedName"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/ls:
    get:
      operationId: runLs
      summary: List repositories or tags, as the command ls does
      description: A page has up to 1,000 tags or 10,000 repositories.
      parameters:
        - {name: within, in: query, schema: {type: string}, description: "A prefix, or REPOSITORY[:TAG]. By default, all repositories are listed."}
        - {name: after, in: query, schema: {type: string}, description: "The field next of the previous page."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ListPage"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/deleted:
    get:
      operationId: runLsDeleted
      summary: List the deletions that can be undone, as ls --deleted does
      description: It covers the repositories in which the user may pull, push, and delete. Unlike /ui/deleted, it is never cached.
      parameters:
        - {name: within, in: query, schema: {type: string}, description: "A repository or a prefix. By default, all repositories are covered."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/DeletionList"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/history:
    get:
      operationId: runHistory
      summary: List the changes of a tag, as the command history does
      description: It requires the permission pull.
      parameters:
        - {name: image, in: query, required: true, schema: {type: string}, description: "REPOSITORY:TAG[@DIGEST]."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/History"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/du:
    get:
      operationId: runDu
      summary: Measure repositories, as the command du does
      description: Without the permission admin, it has only the visible repositories, their total, and their quotas.
      parameters:
        - {name: within, in: query, schema: {type: string}, description: "A repository or a prefix."}
        - {name: unique, in: query, schema: {type: string, enum: ["false", "true"]}, description: "Also measures what no other repository shares."}
        - {name: exact, in: query, schema: {type: string, enum: ["false", "true"]}, description: "Reads all unreferenced blobs instead of a sample."}
        - {name: partial, in: query, schema: {type: string, enum: ["false", "true"]}, description: "Measures the intact part of a damaged registry instead of failing."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/SpaceReport"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/rm:
    post:
      operationId: runRm
      summary: Remove images, as the command rm does
      description: It requires the permissions pull and delete for all images, and continues after an unknown or protected one.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveImagesRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Removals"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/repository-rm:
    post:
      operationId: runRepositoryRm
      summary: Remove a repository with all of its images
      description: It requires the permissions pull and delete. Repeat an interrupted request.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveRepositoryRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/RemovedRepository"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/undelete:
    post:
      operationId: runUndelete
      summary: Restore images, as the command undelete does
      description: It requires the permissions push and delete. Unlike /ui/undelete, it moves an existing tag back each time.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RestoreImageRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Restoration"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/commands/free:
    post:
      operationId: runFree
      summary: Make the deletions in a repository permanent, as rm --free does
      description: It is like /ui/free, but can run for 30 minutes.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/FreeRepositoryRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/FreedQuota"}}}
        default: {$ref: "#/components/responses/CommandError"}

  /ui/dismiss:
    post:
      operationId: dismissProblem
      summary: Turn a problem into a notice
      description: It requires the permission admin.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/DismissRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Dismissal"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/cache:
    get:
      operationId: getCache
      summary: Show the upstreams of the cache, its counters, and the settings for clients
      description: A client sees only the upstreams from which it may pull. The figures require the permission admin.
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/CachePage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/blocked:
    get:
      operationId: listBlockedImages
      summary: List the blocked images
      description: An administrator sees all blocks, and any other client sees those of the cached repositories that it may pull.
      parameters:
        - {name: image, in: query, schema: {type: string}, description: Fills in the form of the HTML page.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/BlockedImages"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/block:
    get:
      operationId: planBlock
      summary: List what a registry-wide block would cover
      description: It requires the permission admin, and changes nothing.
      parameters:
        - {name: image, in: query, required: true, schema: {type: string}, description: "DIGEST, an image ID, REPOSITORY:TAG, or REPOSITORY@DIGEST."}
        - {name: built_on, in: query, schema: {type: string, enum: ["false", "true"]}, description: Include the images that extend the image.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/BlockPlan"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/block/add:
    post:
      operationId: addBlock
      summary: Refuse an image and its copies in every repository
      description: >-
        It requires the permission admin. The status is 409 if the plan has concerns, unless yes is
        true. If the result has problems, the image is blocked, but some descendants may not be.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AddBlockRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/BlockPlan"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/block/rm:
    post:
      operationId: removeBlock
      summary: Lift a registry-wide block
      description: It requires the permission admin. The status is 409 if the image has no block of its own.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveBlockRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/LiftedBlocks"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/mirror/block:
    post:
      operationId: blockImage
      summary: Remove a mirrored image, and never fetch it again
      description: It requires the permission admin. It takes a few seconds, after which every machine refuses the image.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/BlockRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/BlockResult"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/mirror/unblock:
    post:
      operationId: unblockImage
      summary: Lift a block
      description: It requires the permission admin. The status is 409 if the image is not blocked.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/MirroredImageRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/BlockEntry"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/mirror/release:
    post:
      operationId: releaseImage
      summary: Serve the waiting image of a delayed tag at once
      description: It requires the permission admin. The status is 409 if no such image waits, or if upstream fails.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/MirroredImageRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ReleasedImage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/copy:
    get:
      operationId: selectCopies
      summary: Resolve up to 50 tags for copying
      parameters:
        - {name: repository, in: query, required: true, schema: {type: string}, description: The source repository.}
        - {name: tag, in: query, schema: {type: array, items: {type: string}}, description: "TAG, or TAG@DIGEST."}
        - {name: digest, in: query, schema: {type: array, items: {type: string}}, description: An image without a tag.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/CopySelection"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: copy
      summary: Copy an image with its platforms and attachments to another repository
      description: >-
        It requires the permission pull in the source, and push in the destination. A refusal by a
        pull rule, a quota, or an immutable tag gets 409. The tag is set last, and an existing tag
        moves. A request can run for five minutes, and can be repeated.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/CopyRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Copied"}}}
        "202":
          description: With if_accepted, the pull rules cannot decide yet, and the tag is unchanged. Repeat the request, with the digest in its source, and with previous, or else the digest, as replaces.
          content: {application/json: {schema: {$ref: "#/components/schemas/Copied"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/undelete:
    get:
      operationId: previewMove
      summary: Preview moving a tag back
      parameters:
        - {name: repository, in: query, required: true, schema: {type: string}, description: The repository.}
        - {name: tag, in: query, required: true, schema: {type: string}, description: The tag.}
        - {name: version, in: query, required: true, schema: {type: string}, description: A digest from the history of the tag.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Move"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: undelete
      summary: Restore images, or move a tag back
      description: >-
        Restores up to 100 images and tags, and stops at the first failure. Without a tag or a
        digest, it restores a deleted repository. It requires the permissions pull, push, and
        delete.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/UndeleteRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/RestoreResult"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/access:
    get:
      operationId: getAccess
      summary: List tokens, users, and rules, and search the audit log
      parameters:
        - {name: q, in: query, schema: {type: string}, description: "Words that an audit event must contain, a digest, or the entire ID of a token or a request. Only a search with words finds pulls."}
        - {name: view, in: query, schema: {enum: [audit, rules, password]}, description: Makes the HTML page show another part instead of the tokens.}
        - {name: filter, in: query, schema: {type: string}, description: "Words that a token's ID, name, owner, or creator must contain."}
        - {name: since, in: query, schema: {type: string, format: date}, description: The first day of the audit events.}
        - {name: until, in: query, schema: {type: string, format: date}, description: The last day of the audit events.}
        - {name: n, in: query, schema: {enum: [100, 1000]}, description: The number of events. The default is 100.}
        - {name: before, in: query, schema: {type: string, format: date-time}, description: "Continues an earlier request, from the field next of its coverage."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Access"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/audit/search:
    post:
      operationId: prepareAuditSearch
      summary: Replace the secrets of tokens in a search with their IDs
      description: It keeps a secret out of the URL of the search.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AuditSearchRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/AuditSearch"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/audit/download:
    get:
      operationId: downloadAudit
      summary: Download all results of a search of the audit log
      description: It requires the audit permission. A machine serves four downloads at once, and answers further ones with 503.
      parameters:
        - {name: q, in: query, schema: {type: string}, description: "The words, as for /ui/access."}
        - {name: since, in: query, schema: {type: string, format: date}, description: The first day.}
        - {name: until, in: query, schema: {type: string, format: date}, description: The last day.}
        - {name: before, in: query, schema: {type: string, format: date-time}, description: "Continues an earlier request, from the field next of its coverage."}
      responses:
        "200":
          description: One record on each line, newest first. A line with the action gap follows for each gap.
          content: {application/jsonl: {}}
        default: {$ref: "#/components/responses/Error"}

  /ui/pulled/{reference}:
    get:
      operationId: listPullers
      summary: List who has pulled an image, its platforms, its indexes, or its copies in the last 30 days
      description: It requires the audit permission, or pull and delete in the repository.
      parameters:
        - {name: reference, in: path, required: true, schema: {type: string}, description: "NAME:TAG or NAME@DIGEST."}
        - {name: before, in: query, schema: {type: string, format: date-time}, description: "Continues an earlier request, from the field next of its coverage."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/PulledBy"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/people:
    get:
      operationId: listPeople
      summary: List the users with their groups and teams
      description: >-
        It requires the admin or the audit permission.
      parameters:
        - {name: filter, in: query, schema: {type: string}, description: "Words that a user's name, groups, or teams must contain."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/People"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/commands/check-access:
    get:
      operationId: checkAccess
      summary: Show what a user may do in a repository
      description: >-
        Asking about another user, or with groups, requires the admin permission. With a reference, the
        request requires the pull permission, which also allows asking about anonymous.
      parameters:
        - {name: user, in: query, required: true, schema: {type: string}, description: "A name as in rules, or anonymous."}
        - {name: repository, in: query, required: true, schema: {type: string}}
        - {name: group, in: query, schema: {type: array, items: {type: string}}, description: "The user's groups at the issuer."}
        - {name: reference, in: query, schema: {type: string}, description: "A tag or a digest, to whose image the pull rules are applied."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessCheck"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams:
    get:
      operationId: listTeams
      summary: List teams with their members
      description: >-
        Administrators get all teams. Other users get their own, with a password or a sign-in.
      parameters:
        - {name: filter, in: query, schema: {type: string}, description: "Words that a team's name or members must contain."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamList"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}:
    get:
      operationId: getTeam
      summary: Show a team
      description: >-
        It requires the admin permission, or a member with a password or a sign-in.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: sort, in: query, schema: {enum: [pushed, name, size, tags, pulled]}, description: The order of the listing.}
        - {name: reverse, in: query, schema: {enum: [1]}, description: Reverses the order.}
        - {name: page, in: query, schema: {type: integer}, description: "The page of the listing, from 1."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}/{tab}:
    get:
      operationId: getTeamMembers
      summary: Show only the members and robots of a team
      description: >-
        It requires the admin permission, or a member with a password or a sign-in. Both tabs return the same JSON.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: tab, in: path, required: true, schema: {enum: [members, robots]}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamMembers"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}/activity:
    get:
      operationId: getTeamActivity
      summary: Show only the activity of a team
      description: >-
        It requires an active team, and its lead or an administrator, with a password or a sign-in instead of a token.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: filter, in: query, schema: {type: string}, description: Words that an event must contain.}
        - {name: caches, in: query, schema: {enum: [1]}, description: Includes build caches.}
        - {name: before, in: query, schema: {type: string, format: date-time}, description: "Continues an earlier request, from the field next of its coverage."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamActivity"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/create:
    post:
      operationId: createTeam
      summary: Create a team
      description: >-
        It requires the admin permission, and a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/CreateTeamRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedTeam"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/remove:
    post:
      operationId: removeTeam
      summary: Remove a team, but keep its images
      description: >-
        It requires the admin permission, and a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveTeamRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedTeam"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/add:
    post:
      operationId: addMember
      summary: Add a member or a robot to a team, or change its role
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AddMemberRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedTeam"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/remove-member:
    post:
      operationId: removeMember
      summary: Remove a member or a robot from a team
      description: >-
        The tokens that the member has created for the team's own robots are revoked.
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveMemberRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedTeam"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/plan:
    post:
      operationId: planTeams
      summary: Check a file of teams, and list the changes that would make the teams match it
      description: >-
        It changes nothing. It requires the admin permission, or a lead of the teams that would change, with a password or a sign-in.
        With all_teams, it always requires the admin permission.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/PlanTeamsRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamPlan"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}/retention:
    get:
      operationId: getTeamRetention
      summary: Show a team's own retention rules
      description: >-
        It requires the admin permission, or a member with a password or a sign-in.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
        - {name: edit, in: query, schema: {type: string}, description: The rule that the page's form shows.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamRetention"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/retention/preview:
    post:
      operationId: previewTeamRetention
      summary: Preview a team's retention rules after adding, replacing, or removing one
      description: >-
        It requires the admin permission, or a lead of the team with a password or a sign-in.
        It changes nothing.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/PreviewRetentionRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/RetentionPreview"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/retention/save:
    post:
      operationId: saveTeamRetention
      summary: Replace all retention rules of a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        The previous rules stop at once, and the new ones start a day later, unless they are the same.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/SaveRetentionRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamRetention"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/retention/remove:
    post:
      operationId: removeTeamRetention
      summary: Remove all retention rules of a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        It succeeds if the team has none.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveTeamRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamRetention"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}/immutable:
    get:
      operationId: getTeamImmutable
      summary: Show a team's own immutability rules
      description: >-
        It requires the admin permission, or a member with a password or a sign-in.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamImmutable"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/immutable/preview:
    post:
      operationId: previewTeamImmutable
      summary: List the tags that a new immutability rule would cover
      description: >-
        It requires the admin permission, or a lead of the team with a password or a sign-in.
        It changes nothing.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/ImmutableRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ImmutablePreview"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/immutable/add:
    post:
      operationId: addTeamImmutable
      summary: Add an immutability rule to a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        It succeeds if the team already has the same rule.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/ImmutableRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamImmutable"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/immutable/remove:
    post:
      operationId: removeTeamImmutable
      summary: Remove an immutability rule of a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        It also works while policy.teams.immutable is off.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/TeamItemRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamImmutable"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/team/{name}/webhooks:
    get:
      operationId: getTeamWebhooks
      summary: Show a team's webhooks, and this machine's latest deliveries
      description: >-
        It requires the admin permission, or a lead of the team with a password or a sign-in.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamWebhooks"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/webhooks/add:
    post:
      operationId: addTeamWebhook
      summary: Add a webhook to a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        Only this response has the secret.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AddWebhookRequest"}}
      responses:
        "201":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewWebhook"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/webhooks/remove:
    post:
      operationId: removeTeamWebhook
      summary: Remove a webhook of a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        The events that wait for it are dropped.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/TeamItemRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/TeamWebhooks"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/teams/webhooks/test:
    post:
      operationId: testTeamWebhook
      summary: Send an event with the action "test" to a webhook of a team
      description: >-
        It requires a lead of the team or an administrator, with a password or a sign-in instead of a token.
        It also succeeds if the receiver refuses the event.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/TeamItemRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Delivery"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/invitation/name:
    post:
      operationId: getInvitedName
      summary: Find the user name of an invitation
      description: >-
        It needs no login, and does not use up the invitation.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/InvitedNameRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedAccount"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/accounts/invite:
    post:
      operationId: inviteUser
      summary: Create or reset an account
      description: >-
        It requires the admin permission, and a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/InviteUserRequest"}}
      responses:
        "201":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Invitation"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/accounts/groups:
    post:
      operationId: setGroups
      summary: Replace the groups of an account
      description: >-
        It requires the admin permission, and a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/SetGroupsRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedAccount"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/accounts/remove:
    post:
      operationId: removeAccount
      summary: Remove an account, or a user of an issuer
      description: >-
        The user's sessions, tokens, and direct memberships end, and so do the robots' tokens that the user has created.
        If nothing has the name, the status is 404. After the status 503, repeat the request.
        It requires the admin permission, and a password or a sign-in instead of a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RemoveAccountRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedAccount"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/accounts/password:
    post:
      operationId: changePassword
      summary: Change the password of your own account
      description: >-
        The change ends the sessions and tokens of the account.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/ChangePasswordRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedAccount"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/invitation:
    get:
      operationId: getInvitationForm
      summary: Check that accounts are on
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/PasswordForm"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: acceptInvitation
      summary: Use an invitation to set a password
      description: >-
        It needs no login, and works once for each invitation.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/AcceptInvitationRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/ChangedAccount"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/tokens/create:
    post:
      operationId: createToken
      summary: Create a token
      description: >-
        It requires a password or a session, because a token cannot create other tokens. A robot's
        token can be created by an administrator, or by a manager in policy.robots, but not without
        policy.access. If a rule lets "users" push, a robot outside teams needs "actions".
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/CreateTokenRequest"}}
      responses:
        "201":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewToken"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/tokens/rotate:
    post:
      operationId: rotateToken
      summary: Create a replacement for a token
      description: >-
        The new token has the same name, owner, limits, and lifetime. It requires the permissions
        for creating that token, but it may lack actions. The old token stays valid until it is revoked.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RotateTokenRequest"}}
      responses:
        "201":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewToken"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/tokens/revoke:
    post:
      operationId: revokeToken
      summary: Revoke a token
      description: >-
        Users revoke their own tokens and those of the robots that they manage, with a password or a
        session. Administrators revoke any token, and can also log in with a token.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/RevokeTokenRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/RevokedToken"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/running:
    get:
      operationId: listEnvironments
      summary: List the environments that report running images
      description: An administrator sees all environments, and a reporter sees its own.
      parameters:
        - {name: environment, in: query, schema: {type: string}, description: "Selects one environment, and adds its images."}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/EnvironmentList"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/running/report:
    post:
      operationId: reportRunningImages
      summary: Replace the list of images that run in an environment
      description: It requires the permission report. The body is limited to 8 MiB.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/ReportRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Receipt"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/running/confirm:
    post:
      operationId: confirmEnvironment
      summary: Confirm that the unconfirmed images of an environment no longer run
      description: It requires the permission admin.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/EnvironmentRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Release"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/running/remove:
    post:
      operationId: removeEnvironment
      summary: Remove an environment, and end the protection of its images
      description: It requires the permission admin.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/EnvironmentRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Release"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/plan:
    post:
      operationId: planPolicy
      summary: Show what a policy would change
      description: |
        It requires the permission admin, changes nothing, and can take ten minutes. An invalid
        policy gets 422, with one line for each mistake. The status is 429 if another plan is still
        running after 30 seconds, and 413 if the plan needs too much time or memory.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/PlanRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Plan"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/cluster:
    get:
      operationId: getCluster
      summary: Show the state of the storage
      description: It requires the permission admin.
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Cluster"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/status:
    get:
      operationId: getStatus
      summary: List the problems of the registry
      description: It requires the permission admin, and covers every machine of a cluster.
      parameters:
        - {name: wait, in: query, schema: {enum: [1]}, description: Makes the HTML page wait for slow results. A request for JSON always waits.}
      responses:
        "200":
          description: Success, even if the registry has problems.
          content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/login:
    get:
      operationId: listProviders
      summary: List the OpenID Connect providers
      parameters:
        - {name: next, in: query, schema: {type: string}, description: The page to open after signing in.}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Login"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      operationId: signIn
      summary: Start a session
      description: >-
        Sets the session cookie. A script that uses basic authentication needs no session.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/SignInRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}
        default: {$ref: "#/components/responses/Error"}

  /ui/logout:
    post:
      operationId: signOut
      summary: End a session
      description: >-
        Ends the session and removes its cookie.
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: "#/components/schemas/SignOutRequest"}}
      responses:
        "200":
          description: Success.
          content: {application/json: {schema: {$ref: "#/components/schemas/Session"}}}
        default: {$ref: "#/components/responses/Error"}

components:
  securitySchemes:
    basic: {type: http, scheme: basic, description: A user name with a password or a token.}
    bearer: {type: http, scheme: bearer, description: A token of a robot or a user.}
    session: {type: apiKey, in: cookie, name: elliptics-registry}

  responses:
    Error:
      description: >-
        400 for a bad parameter, 401 for refused credentials, 403 for a missing permission,
        404 for an unknown or hidden name, 409 for a conflict with a rule or with the current
        state, 415 for a body that is not JSON, and 503 if the registry is busy or its storage failed.
      content: {application/json: {schema: {$ref: "#/components/schemas/Problem"}}}
    CommandError:
      description: Like Error, and 507 if the disk is full.
      content: {application/json: {schema: {$ref: "#/components/schemas/CommandFailure"}}}

  schemas:
    Strings:
      description: One string, or a list of strings.
      oneOf:
        - {type: string, minLength: 1}
        - {type: array, minItems: 1, items: {type: string, minLength: 1}}
    ErrorCode:
      description: |
        The cause of an error. Existing codes never change, but later versions may add more.

        | status | code | more specific codes |
        | --- | --- | --- |
        | 400, and any 4xx not listed | `invalid` | `unknown_parameter`: this version lacks the parameter |
        | 401 | `unauthorized` | `login_unchecked`: the login cannot be checked now |
        | 403 | `forbidden` | `no_login`: `/ui/status` was requested anonymously |
        | 404 | `not_found` | `unknown_route`: this version lacks the route; `no_delay`: the cache delays no tags |
        | 409 | `conflict` | |
        | 429, 503 | `unavailable` | |
        | any other 5xx | `internal` | |
      type: string
      examples: [invalid, unknown_parameter, unauthorized, login_unchecked, forbidden, no_login, not_found, unknown_route, no_delay, conflict, unavailable, internal]
    CommandFailure:
      type: object
      required: [error]
      properties:
        error: {type: string}
        code: {$ref: "#/components/schemas/ErrorCode"}
        result: {type: [object, "null"], description: "The finished part of the work, in the format of a successful response."}
    StoreScanRequest:
      description: Either a report or a failure.
      type: object
      additionalProperties: false
      minProperties: 1
      maxProperties: 1
      properties:
        report: {$ref: "#/components/schemas/ScanReport"}
        failure: {type: string, minLength: 1, description: Why the scan failed.}
    # "make generate" writes the remaining schemas from the Go types and their comments.
    AcceptInvitationRequest:
      properties:
        code: {type: string, minLength: 1, description: 'The link of the invitation, or its fragment.'}
        password: {type: string, minLength: 1, description: 'The new password, with at least 8 characters and at most 72 bytes.'}
      additionalProperties: false
      type: object
      required: [code, password]
    Access:
      properties:
        tokens: {items: {$ref: '#/components/schemas/Token'}, type: array, description: The tokens of the viewer and of the robots that the viewer manages. An administrator or an auditor gets all tokens.}
        filter: {type: string, description: Filter selects the tokens that contain all of its words.}
        robots: {items: {$ref: '#/components/schemas/ManagedRobots'}, type: array, description: The robots that the viewer manages.}
        directory: {$ref: '#/components/schemas/Directory'}
        notices: {items: {type: string}, type: array, description: Says that some tokens could not be read.}
        audit: {items: {$ref: '#/components/schemas/Event'}, type: array, description: Newest first.}
        search: {type: string, description: Search selects the audit events that contain all of its words.}
        since: {type: string, description: 'The first day of the audit events, such as 2026-12-01.'}
        until: {type: string}
        audit_coverage: {$ref: '#/components/schemas/Coverage', description: The period that the audit events cover.}
        audit_notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
        may_create: {type: boolean, description: 'Whether the viewer may create at least one kind of token: a personal token, or a token for a robot.'}
        secret: {type: string, description: The secret of a token that a form has just created.}
        for: {type: string, description: The owner of that token.}
      type: object
      required: [tokens, may_create]
      description: The tokens of the user and of the robots that the user manages. Administrators and auditors get all tokens and the audit log.
    AccessCheck:
      properties:
        decisions: {items: {$ref: '#/components/schemas/Decision'}, type: array}
        verdict: {$ref: '#/components/schemas/PullVerdict', description: 'Present if the request names an image, and the access rules let the user pull it.'}
        warnings: {items: {type: string}, type: array}
      type: object
      required: [decisions]
      description: What a user may do in a repository.
    AccessRule:
      properties:
        name: {type: string}
        repositories: {items: {type: string}, type: array}
        user_from: {type: string, description: 'The issuer for whose users {user} stands.'}
        grants: {items: {$ref: '#/components/schemas/Grant'}, type: array}
      type: object
      required: [name]
      description: An entry of policy.access.
    Account:
      properties:
        name: {type: string}
        groups: {items: {type: string}, type: array, description: The stored groups that count.}
        admin: {type: boolean}
        has_password: {type: boolean}
        invited_until: {type: string, format: date-time, description: It is present while an invitation is valid.}
      type: object
      required: [name, has_password]
      description: A user whose password is stored in the registry.
    AddBlockRequest:
      properties:
        image: {type: string, minLength: 1, description: 'DIGEST, REPOSITORY:TAG, or REPOSITORY@DIGEST.'}
        reason: {type: string, maxLength: 200, minLength: 1, description: 'Up to 200 bytes of text, which clients will see.'}
        built_on: {type: boolean, description: Also block the images that extend the image.}
        yes: {type: boolean, description: Block the image even if the plan has concerns.}
      additionalProperties: false
      type: object
      required: [image, reason]
    AddExceptionRequest:
      properties:
        rule: {type: string, minLength: 1, description: The name of the pull rule.}
        repository: {type: string, minLength: 1, description: 'A name, or ** for all repositories of the rule.'}
        target: {type: string, minLength: 1, description: 'The ID of a vulnerability, or the digest of an image.'}
        reason: {type: string, minLength: 1, description: One line of up to 300 bytes.}
        expires: {type: string, minLength: 1, description: 'The lifetime, from 1m to 90d, such as 12h or 7d.'}
      additionalProperties: false
      type: object
      required: [expires, reason, repository, rule, target]
    AddMemberRequest:
      properties:
        team: {type: string, minLength: 1}
        member: {type: string, minLength: 1, description: 'One exact name, as in rules. robot:NAME@TEAM creates a robot of the team.'}
        role: {type: string, minLength: 1, description: 'One of reader, developer, and lead.'}
      additionalProperties: false
      type: object
      required: [member, role, team]
    AddWebhookRequest:
      properties:
        team: {type: string, minLength: 1}
        name: {type: string, minLength: 1}
        url: {type: string, minLength: 1}
        format: {type: string, minLength: 1, description: 'distribution, which is the default, cloudevents, or chat.'}
        actions: {$ref: '#/components/schemas/Strings', description: 'One or more of push, delete, and vulnerability. The default is push.'}
        repositories: {$ref: '#/components/schemas/Strings', description: Patterns relative to the team's namespace. The default is all.}
        tags: {$ref: '#/components/schemas/Strings'}
        header: {type: string, minLength: 1}
        header_value: {type: string, minLength: 1}
      additionalProperties: false
      type: object
      required: [name, team, url]
    Assessment:
      properties:
        signed: {type: boolean, description: A signature is attached. It may be invalid.}
        verified: {type: boolean, description: A trusted key or CA verifies a signature.}
        unchecked: {type: boolean, description: 'No signature is verified, but some were not checked, for example because there are too many.'}
        scan: {$ref: '#/components/schemas/ScanStatus', description: 'The combined scan status of all platforms of the image. It is absent for an artifact, and if the registry has never scanned any image.'}
        verdict: {type: string, enum: [accepted, refused, undecided, upcoming, reported], description: The status of the first violation. Absent if the repository has no pull rules.}
        violations: {items: {$ref: '#/components/schemas/Violation'}, type: array, description: The pull rules that the image violates now or will violate soon. It is computed for a client that is not exempt from the rules.}
        environments: {items: {type: string}, type: array, description: The environments in which the image runs.}
        block: {$ref: '#/components/schemas/BlockNotice', description: The block that covers the image.}
      type: object
      description: Whether an image is signed, vulnerable, refused, and running. The fields mean the same as in TagLine. It is absent in a registry without scans, pull rules, trusted keys, and environments.
    Attached:
      properties:
        digest: {type: string}
        subject: {type: string, description: 'The manifest that this artifact is attached to. On the page of an index, that is either the index itself or the image of the selected platform.'}
        kind: {type: string}
        artifact_type: {type: string}
        bytes: {type: integer}
        created: {type: string, description: The unchecked value of its annotation.}
        documents: {items: {$ref: '#/components/schemas/Document'}, type: array, description: The SBOMs and the provenance that this artifact contains.}
        signatures: {items: {$ref: '#/components/schemas/Signature'}, type: array, description: The results of verifying this artifact against its subject. They are empty unless this artifact is a signature or an attestation.}
      type: object
      required: [digest, subject, kind, bytes]
      description: A signature, an SBOM, or another artifact that refers to an image.
    AuditSearch:
      properties:
        search: {type: string, description: Search selects the audit events that contain all of its words.}
        since: {type: string, description: 'The first day of the audit events, such as 2026-12-01.'}
        until: {type: string}
      type: object
      description: A search of the audit log, without secrets.
    AuditSearchRequest:
      properties:
        view: {type: string, minLength: 1}
        q: {type: string, minLength: 1}
        since: {type: string, minLength: 1}
        until: {type: string, minLength: 1}
        n: {type: string, minLength: 1}
      additionalProperties: false
      type: object
    AwaitedBlobs:
      properties:
        bytes: {type: integer}
        until: {type: string, format: date-time, description: When all of them can be removed.}
      type: object
      required: [bytes, until]
      description: The layers of unfinished pushes, which stay because their manifests may still arrive.
    Base:
      properties:
        repository: {type: string}
        digest: {type: string, description: Of one platform's image.}
        tag: {type: string, description: A tag that still leads to the base.}
        layers: {type: integer}
        lost_tag: {type: string, description: A tag in this repository that has moved on from the base. It is set only for a warning.}
        copies: {items: {$ref: '#/components/schemas/BaseCopy'}, type: array, description: 'The copies that the user may pull. Those whose tag has moved on come first, then the oldest.'}
        moved_tags: {items: {$ref: '#/components/schemas/MovedTag'}, type: array, description: Of all copies.}
      type: object
      required: [repository, digest, layers, copies]
      description: A stored image that another image extends. Its repository, digest, and tag are those of its first copy.
    BaseCopy:
      properties:
        repository: {type: string}
        digest: {type: string, description: Of one platform's image.}
        index: {type: string, description: The newest index that lists the image.}
        tags: {items: {type: string}, type: array, description: 'The tags that lead to the image, the most specific first.'}
      type: object
      required: [repository, digest]
      description: One manifest of a base.
    BlockEntry:
      properties:
        image: {type: string, description: 'REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST.'}
        digest: {type: string, description: 'The cached image of a blocked tag, which is blocked too.'}
        reason: {type: string}
        by: {type: string}
        since: {type: string, format: date-time, description: Only in the list of blocks.}
        removed: {type: boolean, description: Whether the request has removed the cached image.}
        restored: {type: boolean, description: Whether an unblock has restored the cached image.}
        not_restored: {items: {type: string}, type: array, description: 'The cached images that an unblock could not restore, each with the cause.'}
        needed_by: {type: string, description: 'A manifest that refers to the blocked content, which therefore stays but is not served.'}
      type: object
      required: [image]
      description: A block of a mirrored image.
    BlockNotice:
      properties:
        reason: {type: string}
        since: {type: string, format: date-time}
        built_on: {type: boolean, description: The image is blocked because of its base.}
        partial: {type: boolean, description: Only some platforms of the index are blocked.}
      type: object
      description: Why an image is blocked.
    BlockPlan:
      properties:
        digest: {type: string}
        built_on: {type: boolean, description: The block includes the images that extend the image.}
        images: {items: {$ref: '#/components/schemas/CoveredImage'}, type: array, description: The covered images that the user may pull.}
        hidden: {type: integer, description: The number of further covered images.}
        layers: {items: {$ref: '#/components/schemas/BlockedLayer'}, type: array, description: 'For a block of layers, the blobs that it refuses.'}
        repositories: {type: integer, description: 'For a block of layers, the number of repositories with a covered image.'}
        environments: {items: {type: string}, type: array, description: The environments that run a covered image.}
        concerns: {items: {type: string}, type: array, description: The warnings that need consent.}
        warnings: {items: {type: string}, type: array}
        problems: {items: {type: string}, type: array, description: Why some copies or descendants may stay unblocked.}
        blocked: {items: {$ref: '#/components/schemas/RegistryWideBlock'}, type: array, description: The stored entries; absent in a preview.}
      type: object
      required: [digest, built_on, images, hidden]
      description: What a registry-wide block covers.
    BlockRequest:
      properties:
        image: {type: string, minLength: 1, description: 'REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST.'}
        reason: {type: string, maxLength: 200, minLength: 1, description: Up to 200 bytes of text for clients that ask for the image.}
        yes: {type: boolean, description: Block the image even if a delayed tag then serves its waiting image at once.}
        dry_run: {type: boolean, description: Only report the notices and the environments.}
      additionalProperties: false
      type: object
      required: [image]
    BlockResult:
      properties:
        image: {type: string, description: 'REPOSITORY, REPOSITORY:TAG, or REPOSITORY@DIGEST.'}
        digest: {type: string, description: 'The cached image of a blocked tag, which is blocked too.'}
        reason: {type: string}
        by: {type: string}
        since: {type: string, format: date-time, description: Only in the list of blocks.}
        removed: {type: boolean, description: Whether the request has removed the cached image.}
        restored: {type: boolean, description: Whether an unblock has restored the cached image.}
        not_restored: {items: {type: string}, type: array, description: 'The cached images that an unblock could not restore, each with the cause.'}
        needed_by: {type: string, description: 'A manifest that refers to the blocked content, which therefore stays but is not served.'}
        running: {items: {type: string}, type: array, description: The environments that run the image.}
        notices: {items: {type: string}, type: array, description: 'Names the tags that now skip their delay, and the failed checks.'}
      type: object
      required: [image]
      description: The outcome of a block.
    BlockedImages:
      properties:
        blocked: {items: {$ref: '#/components/schemas/BlockEntry'}, type: array}
        images: {items: {$ref: '#/components/schemas/RegistryWideBlock'}, type: array, description: 'The registry-wide blocks, newest first; only for administrators.'}
        followed: {items: {$ref: '#/components/schemas/FollowedEntry'}, type: array, description: The blocks of the sources of followed repositories; only for administrators.}
        only_cache: {type: boolean, description: 'The user is no administrator, so the list has only the blocks of the cache.'}
      type: object
      required: [blocked]
      description: The page that lists the blocks.
    BlockedLayer:
      properties:
        digest: {type: string}
        paths: {items: {type: string}, type: array, description: 'Where the layer has the file of "block add --file". If it has many such files, a warning says that some are left out.'}
      type: object
      required: [digest]
      description: A blob that a block refuses.
    Bucket:
      properties:
        url: {type: string, description: Empty if the registry has never had a bucket.}
        state: {type: string, description: 'One of in sync, catching up, needs attention, failing, stopped, superseded, and drill.'}
        branch: {type: string}
        standing: {type: string, description: 'Whether another copy of the registry is ahead. One of current, diverged, superseded, behind, empty, and unfinished.'}
        differences: {items: {$ref: '#/components/schemas/BucketDifference'}, type: array, description: What the snapshots of other copies have that this registry lacks.}
        running: {type: boolean, description: 'Whether a process is backing up the registry. Otherwise, the counts are outdated.'}
        synced: {type: string, format: date-time, description: The time up to which all changes can be restored.}
        snapshot: {type: string, description: The snapshot that contains those changes.}
        counted: {type: boolean, description: 'Whether the bucket has been listed. Otherwise, the next four counts are unknown.'}
        blobs: {type: integer, description: 'The number of the bucket''s blobs, including those that only old snapshots need.'}
        bytes: {type: integer}
        pending_blobs: {type: integer}
        pending_bytes: {type: integer}
        evicts: {type: boolean, description: Whether some blobs may be only in the bucket.}
        evicted_blobs: {type: integer, description: The number of blobs that are only in the bucket. It can include blobs that were removed or pushed again during the last day.}
        evicted_bytes: {type: integer}
        returning_blobs: {type: integer, description: How many of the evicted blobs are being copied back to the disk.}
        recovery: {$ref: '#/components/schemas/Recovery', description: Present if the registry has recovered from the bucket by itself.}
        eviction_error: {type: string, description: 'Why blobs do not leave the disk, or do not return to it.'}
        error: {type: string, description: Why the backup makes no progress.}
        cleanup_error: {type: string, description: Why old snapshots and objects are not deleted.}
        missing_objects: {type: string, description: 'Which objects have disappeared from the bucket, and have not been uploaded again.'}
        problems: {items: {$ref: '#/components/schemas/BucketProblem'}, type: array, description: The first items that cannot be backed up.}
        problem_count: {type: integer, description: 'The number of all such items, which can exceed the length of problems.'}
        open_branches: {items: {type: string}, type: array, description: The branches of other copies of the registry.}
        superseded_branches: {items: {type: string}, type: array, description: The superseded branches that have snapshots outside this registry's own history. The newest snapshots of such a branch stay until an operator drops them.}
        read_only: {type: string, description: Why the registry refuses changes.}
      type: object
      required: [url, state, standing, running, counted, blobs, bytes, pending_blobs, pending_bytes, evicts, evicted_blobs, evicted_bytes, problem_count]
      description: The continuous backup to an S3 bucket.
    BucketDifference:
      properties:
        branch: {type: string}
        left_behind: {type: boolean, description: Whether this registry has superseded the branch with a claim.}
        tags: {$ref: '#/components/schemas/BucketSample', description: 'The tags that this registry lacks, or that point to an outdated image here. They include the lacking images that none of these tags leads to, as REPOSITORY@DIGEST.'}
        decisions: {$ref: '#/components/schemas/BucketSample', description: 'The revocations, purges, blocks, withdrawals, and findings that this registry lacks.'}
        own_tags: {$ref: '#/components/schemas/BucketSample', description: The tags that this registry has set since it was last backed up. They are listed only if the registry can no longer back them up.}
        repeat: {$ref: '#/components/schemas/BucketSample', description: 'The commands that repeat this registry''s revocations, purges, blocks, and withdrawals, which a recovery from the branch would undo. They are listed only if the registry can no longer back them up.'}
        error: {type: string, description: Why the branch cannot be compared.}
      type: object
      required: [branch, tags, decisions, own_tags, repeat]
      description: The tags and the decisions (revocations, purges, blocks, withdrawals, and findings) that another copy of the registry has backed up, and that this registry lacks. own_tags are the tags that this registry can no longer back up, and repeat holds the commands that repeat its own decisions after a recovery.
    BucketProblem:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        reason: {type: string}
      type: object
      required: [repository, reason]
      description: An item that cannot be backed up.
    BucketSample:
      properties:
        count: {type: integer}
        names: {items: {type: string}, type: array}
      type: object
      required: [count]
      description: The size of a set, with its first few names.
    Budget:
      properties:
        rule: {type: string}
        limit: {type: integer, description: The budget in bytes.}
        bytes: {type: integer, description: The size of all images that the rule matches.}
        protected: {type: integer, description: The size of the images that stay regardless of the limit.}
        oldest_use: {type: string, format: date-time, description: The last use of the least recently used image that the budget keeps.}
        incomplete: {type: string, description: 'Says what is damaged. The sizes are then 0, and the rule keeps everything.'}
      type: object
      required: [rule, limit, bytes, protected]
      description: The images under a retention rule with the key `bytes`.
    CachePage:
      properties:
        upstreams: {items: {$ref: '#/components/schemas/CacheUpstream'}, type: array}
        usage: {$ref: '#/components/schemas/CacheUsage', description: 'The counters of the machine that answers, since its start.'}
        clients: {items: {$ref: '#/components/schemas/ClientSettings'}, type: array}
        strict_clients: {items: {$ref: '#/components/schemas/ClientSettings'}, type: array, description: The settings with which clients never fall back to upstream.}
        held: {items: {$ref: '#/components/schemas/HeldTag'}, type: array, description: 'The tags that the machine that answers keeps at their previous image, because of a pull rule.'}
        withdrawn: {items: {$ref: '#/components/schemas/WithdrawnImage'}, type: array, description: The vanished tags and the refused images.}
        more_withdrawn: {type: boolean, description: Whether the list may lack images that were noticed later.}
      type: object
      required: [upstreams, clients, strict_clients, held, withdrawn, more_withdrawn]
      description: CachePage shows whether the pull-through cache works, and how clients use it.
    CacheUpstream:
      properties:
        name: {type: string}
        pull_limit: {$ref: '#/components/schemas/PullLimit', description: The limit that the upstream has last reported.}
        outage: {type: string, description: Why the upstream fails. Only for administrators.}
      type: object
      required: [name]
      description: An upstream from which the viewer may pull.
    CacheUsage:
      properties:
        hits: {type: integer, description: Manifests and blobs that were served from the cache.}
        misses: {type: integer, description: Manifests and blobs that were fetched from upstream.}
        stale: {type: integer, description: Requests for a tag that got the cached image because upstream failed.}
        received_bytes: {type: integer}
        cached_bytes: {type: integer, description: Absent if the size is unknown.}
        max_bytes: {type: integer, description: 'The limit mirror.space, if there is one.'}
      type: object
      required: [hits, misses, stale, received_bytes]
      description: The counters of mirror.Stats, and the size of the cache.
    ChangePasswordRequest:
      properties:
        current: {type: string, minLength: 1, description: The current password.}
        password: {type: string, minLength: 1, description: 'The new password, with at least 8 characters and at most 72 bytes.'}
      additionalProperties: false
      type: object
      required: [current, password]
    ChangedAccount:
      properties:
        name: {type: string}
        warnings: {items: {type: string}, type: array}
      type: object
      required: [name]
      description: The account that a request has changed.
    ChangedTeam:
      properties:
        name: {type: string}
        namespace: {type: string}
        warnings: {items: {type: string}, type: array}
      type: object
      required: [name, namespace]
      description: The team that a request has changed.
    Check:
      properties:
        command: {type: string, description: Such as "fsck".}
        ended: {type: string, format: date-time}
        repaired: {type: integer}
        left: {type: integer, description: The number of problems that it could not repair.}
      type: object
      required: [command, ended, repaired, left]
      description: The last run of a command such as fsck.
    CleanupRequest:
      properties:
        repository: {type: string, minLength: 1, description: The repository.}
        cleanup: {type: string, minLength: 1, description: 'The ID from the list or from an earlier response. By default, a deletion starts a new cleanup, and a restore undoes the latest.'}
        digest_tagged: {type: boolean, description: A deletion includes the images that have lost all tags but sha256-HEX.}
      additionalProperties: false
      type: object
      required: [repository]
    CleanupResult:
      properties:
        repository: {type: string}
        cleanup: {type: string}
        digests: {items: {type: string}, type: array, description: 'The deleted or restored images, without their parts.'}
        left: {type: integer, description: The number of images for further requests.}
        bytes: {type: integer, description: The bytes that only the deleted images use.}
        until: {type: string, format: date-time, description: The end of the restore period.}
      type: object
      required: [repository, cleanup, digests, left, bytes]
      description: The images that one request has deleted or restored.
    ClientSettings:
      properties:
        name: {type: string}
        file: {type: string}
        content: {type: string}
      type: object
      required: [name, file, content]
      description: The file that makes a container client pull through the cache.
    Cluster:
      properties:
        status: {type: string, description: 'One of ok, degraded, and unavailable.'}
        reasons: {items: {type: string}, type: array, description: Why the status is not ok.}
        replicas_needed: {type: integer, description: The number of replicas that must respond.}
        machines: {items: {$ref: '#/components/schemas/Machine'}, type: array, description: 'The members of a cluster, each with a replica.'}
        advice: {type: string, description: 'The cluster''s fault tolerance, and what to do next.'}
        replicas: {items: {$ref: '#/components/schemas/Replica'}, type: [array, "null"]}
        nodes: {items: {$ref: '#/components/schemas/Node'}, type: array}
        disks: {items: {$ref: '#/components/schemas/Disk'}, type: array, description: The disks of the nodes in this process.}
        checks: {items: {$ref: '#/components/schemas/Check'}, type: array}
        collected: {type: string, format: date-time, description: The time of the last garbage collection.}
        upstream: {items: {type: string}, type: array, description: The registries that this one mirrors.}
        bucket: {$ref: '#/components/schemas/Bucket', description: The status of the backup to the bucket.}
        following: {items: {$ref: '#/components/schemas/Following'}, type: array, description: The registries that this one follows.}
        tasks: {items: {$ref: '#/components/schemas/Task'}, type: array, description: The background tasks of this process.}
      type: object
      required: [status, replicas_needed, replicas, nodes]
      description: The state of the storage.
    Compared:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        platform: {type: string}
        bytes: {type: integer}
        pushed: {type: string, format: date-time}
        sbom: {type: string, description: Empty if no SBOM was read completely.}
      type: object
      required: [repository, digest, bytes, pushed]
      description: One side of a comparison.
    Comparison:
      properties:
        from: {$ref: '#/components/schemas/Compared'}
        to: {$ref: '#/components/schemas/Compared'}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array, description: 'The platforms of the second image, if it is an index.'}
        platform_changes: {items: {$ref: '#/components/schemas/PlatformChange'}, type: array, description: The platforms of both images. Absent unless one of them is an index.}
        new: {type: integer, description: The bytes that a client with the first image must pull to get the second.}
        same_layers: {type: integer, description: 'The number of layers that both images have, wherever they lie. Layers lists the remaining layers in pairs.'}
        layers: {items: {$ref: '#/components/schemas/LayerPair'}, type: array, description: The layers that only one image has.}
        steps: {items: {$ref: '#/components/schemas/Step'}, type: array, description: All steps of both builds.}
        packages: {items: {$ref: '#/components/schemas/Difference'}, type: array}
        config: {items: {$ref: '#/components/schemas/Difference'}, type: array, description: 'The differences in the configurations, labels, and annotations.'}
        other: {items: {$ref: '#/components/schemas/Difference'}, type: array, description: 'Where the images'' JSON differs, if their digests differ but their steps and config do not.'}
        findings: {$ref: '#/components/schemas/FindingChanges', description: 'The differences between the vulnerabilities of the two images. They are absent if either side is an artifact, or if the registry has never scanned any image.'}
        layers_compared: {type: boolean, description: 'These flags tell whether the layers, the packages, and the configurations were compared. A flag is false if that data could not be read completely for one of the images. If a flag is false, an empty list of differences does not mean that the images are equal.'}
        packages_compared: {type: boolean}
        config_compared: {type: boolean}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
      type: object
      required: [from, to, new, same_layers, layers, steps, packages, config, layers_compared, packages_compared, config_compared]
      description: The differences between two images. An empty list means no differences only if its flag, such as layers_compared, is true.
    Copied:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        platforms: {type: integer, description: 0 unless the image is an index.}
        attachments: {type: integer}
        unchanged: {type: boolean, description: 'The destination had the image, its tags, and its attachments already, so nothing is written.'}
        previous: {type: string, description: The other image that the tag pointed to before the request.}
        kept: {items: {type: string}, type: array, description: 'The destination''s attached tags that were not moved, because they have entries that the source lacks.'}
        refused: {type: string, description: Why a client without exemptions cannot pull the copy. A dry run omits it.}
        waiting: {type: string, description: Why the pull rules cannot decide yet. Only the status 202 has it.}
        upcoming: {type: string, description: When and why a pull rule will begin to refuse the copy.}
        pull_rules: {items: {type: string}, type: array, description: The destination's enforced pull rules.}
        retention: {items: {type: string}, type: array, description: The retention rules that delete tags in the destination. Only a dry run has them.}
        budgets: {items: {type: string}, type: array, description: The retention rules whose budget of bytes the destination shares. Only a dry run has them.}
        over_quota: {type: string, description: Why a quota would refuse the copy. Only a dry run has it.}
        notes: {items: {type: string}, type: array, description: Further warnings for people.}
        published: {type: boolean, description: 'The copy can be pulled without a login, unlike its source.'}
        immutable: {type: boolean, description: A rule makes the tag immutable.}
        dry_run: {type: boolean}
      type: object
      required: [repository, digest, platforms, attachments]
      description: The copy of an image.
    CopyRequest:
      properties:
        source: {type: string, minLength: 1, description: 'REPOSITORY[:TAG][@DIGEST], with a tag or a digest. A digest selects the image.'}
        destination: {type: string, minLength: 1, description: 'REPOSITORY[:TAG]. The default tag is that of the source, if it has one.'}
        dry_run: {type: boolean, description: 'Read everything, but write nothing.'}
        if_accepted: {type: boolean, description: 'Write everything but the tag, and set that only if the destination''s enforced pull rules accept the copy for a client without exemptions. A refusal gets 409, and an open verdict 202.'}
        replaces: {type: string, minLength: 1, description: 'A digest. The request gets 409 if the tag has an image other than this one, or the copy itself.'}
      additionalProperties: false
      type: object
      required: [destination, source]
    CopySelection:
      properties:
        sources: {items: {type: string}, type: array, description: 'The selected images with their digests, oldest first.'}
      type: object
      required: [sources]
      description: The JSON of the page that asks for a destination.
    Coverage:
      properties:
        begins: {type: string, format: date-time, description: The start of the trail. It is missing if the trail is empty.}
        since: {type: string, format: date-time}
        before: {type: string, format: date-time}
        next: {type: string, format: date-time, description: Present if the search has stopped early. Pass it as the parameter before to continue.}
        scope: {type: string, description: Says which records no search of this registry can find.}
        joined: {type: string, format: date, description: Present if one of the machines has no records before this day of the period.}
        stops: {type: string, description: Names the latest periods in which a single server was stopped. A download lists all of them.}
      type: object
      required: [before]
      description: The period that a search of the audit trail has covered.
    CoveredImage:
      properties:
        repository: {type: string}
        digest: {type: string}
        tags: {items: {type: string}, type: array, description: Including those of the indexes that list it.}
        built_on: {type: boolean, description: 'It extends the image, instead of being a copy.'}
        deleted: {type: boolean, description: 'It is deleted, but could be restored.'}
      type: object
      required: [repository, digest]
      description: A stored manifest that a block covers.
    CoveredTag:
      properties:
        repository: {type: string}
        tag: {type: string}
        retention: {type: string, description: A retention rule that could then no longer delete the tag.}
      type: object
      required: [repository, tag]
      description: A tag that a rule would make immutable.
    CreateTeamRequest:
      properties:
        team: {type: string, minLength: 1}
        lead: {type: string, minLength: 1, description: The first lead.}
        adopt: {type: boolean, description: Give the team the images that its namespace already has.}
      additionalProperties: false
      type: object
      required: [team]
    CreateTokenRequest:
      properties:
        for: {type: string, minLength: 1, description: 'Instead of robot: robot:NAME, or the user''s own name.'}
        robot: {type: string, minLength: 1, description: 'The robot that owns the token. By default, the user owns it.'}
        name: {type: string, minLength: 1, description: 'A label, such as laptop.'}
        expires: {type: string, minLength: 1, description: 'Instead of days: a duration, such as 12h or 90d.'}
        days: {type: integer, maximum: 3650, minimum: 1, description: 'The lifetime. The default is the maximum in policy.robots, or else no expiry.'}
        repositories: {$ref: '#/components/schemas/Strings', description: 'Restricts the token to these patterns, such as shop/**.'}
        actions: {$ref: '#/components/schemas/Strings', description: 'Restricts the token to some of pull, push, delete, admin, scan, report, and audit.'}
      additionalProperties: false
      type: object
    Day:
      properties:
        date: {type: string, description: 'The date in UTC, such as 2027-01-31.'}
        pulls: {type: integer}
      type: object
      required: [date, pulls]
      description: The approximate number of pulls of a repository on one day.
    Decision:
      properties:
        action: {type: string}
        allowed: {type: boolean}
        rules: {items: {type: string}, type: array}
      type: object
      required: [action, allowed, rules]
      description: Whether an action is allowed, and by which rules or teams.
    DeleteRequest:
      properties:
        repository: {type: string, minLength: 1, description: The repository.}
        tag: {$ref: '#/components/schemas/Strings', description: 'Tags to delete with their images, unless another tag or an index needs the image. TAG@DIGEST requires the tag to have that digest.'}
        untag: {$ref: '#/components/schemas/Strings', description: 'Tags to delete without their images, as TAG or TAG@DIGEST.'}
        digest: {$ref: '#/components/schemas/Strings', description: Images to delete with all their tags.}
        yes: {type: boolean, description: Also delete running images.}
      additionalProperties: false
      type: object
      required: [repository]
    DeleteResult:
      properties:
        repository: {type: string}
        tags: {items: {type: string}, type: array, description: The selected tags that were deleted.}
        digests: {items: {type: string}, type: array, description: The selected digests that were deleted.}
        missing: {items: {type: string}, type: array, description: The selected tags and digests that did not exist.}
        error: {type: string, description: 'Set if the deletion stopped early, or if nothing existed.'}
        code: {$ref: '#/components/schemas/ErrorCode'}
        left: {type: integer, description: The number of selected entries that remain because the deletion stopped.}
        running: {items: {type: string}, type: array, description: The environments that run a deleted tag or image.}
      type: object
      required: [repository, tags, digests]
      description: The outcome of a deletion.
    Deleted:
      properties:
        images: {items: {$ref: '#/components/schemas/DeletedImage'}, type: array}
        more: {type: boolean, description: Older deletions are not listed.}
        read: {type: string, format: date-time, description: When the list was read. Absent while it is still being read.}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
      type: object
      required: [images]
      description: The deletions that the user can undo.
    DeletedEntry:
      properties:
        tag: {type: string}
        digest: {type: string}
        tags: {items: {type: string}, type: array, description: All tags that would be deleted.}
        stays: {type: string, description: The tag or index that would keep the image.}
        tag_only: {type: boolean, description: 'Whether the tag was selected with untag, so that its image stays.'}
        refused: {type: string, description: Why it cannot be deleted.}
        running: {items: {type: string}, type: array, description: The environments that run what would be deleted.}
      type: object
      required: [digest]
      description: A selected tag or image.
    DeletedImage:
      properties:
        repository: {type: string}
        tags: {items: {type: string}, type: array}
        digest: {type: string, description: 'Absent for a whole repository, and for a cleanup.'}
        cleanup: {type: string, description: 'The ID of a cleanup of untagged images, for /ui/untagged/restore.'}
        images: {type: integer, description: The number of deleted manifests.}
        deleted: {type: string, format: date-time}
        by: {type: string}
        until: {type: string, format: date-time, description: The end of the restore period.}
      type: object
      required: [repository, images]
      description: A deleted image or repository.
    Deletion:
      properties:
        repository: {type: string}
        images: {items: {$ref: '#/components/schemas/DeletedEntry'}, type: array}
        until: {type: string, format: date-time, description: The end of the restore period.}
        needs_yes: {type: boolean, description: 'An image may be running, so the deletion needs yes.'}
      type: object
      required: [repository, images, until]
      description: The effect that a deletion would have.
    DeletionList:
      properties:
        deletions: {items: {$ref: '#/components/schemas/ListedDeletion'}, type: array, description: 'Up to 10,000, newest first.'}
        more: {type: boolean, description: Older deletions are not listed.}
      type: object
      required: [deletions, more]
      description: The JSON output of "ls --deleted".
    Delivery:
      properties:
        time: {type: string, format: date-time}
        webhook: {type: string}
        action: {type: string}
        repository: {type: string}
        tag: {type: string}
        accepted: {type: boolean}
        outcome: {type: string, description: 'The HTTP status, or why there is none.'}
      type: object
      required: [time, webhook, action, repository, accepted, outcome]
      description: An attempt to send an event.
    DerivedImage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For an index, the digest of the first platform that is built on the base.'}
        platform: {type: string, description: Empty unless the tag points to an index.}
        platforms: {items: {type: string}, type: array, description: All platforms of the tag's index that are built on the base.}
        own_layers: {type: integer}
        pushed: {type: string, format: date-time}
        base: {$ref: '#/components/schemas/BaseCopy', description: 'The nearest base of the image that digest names, preferably in the requested repository. It is absent if the image extends only its own earlier builds.'}
        blocked: {type: boolean, description: A block refuses the image.}
        bases: {items: {$ref: '#/components/schemas/PlatformBase'}, type: array, description: 'For an index, each distinct nearest base of the platforms, which a partial rebuild can leave.'}
      type: object
      required: [repository, tag, digest, own_layers, pushed]
      description: A tag that leads to an image that extends a base.
    DerivedPage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For an index, the digest of the selected platform.'}
        platform: {type: string, description: The selected platform of an index.}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
        deleted: {type: boolean, description: 'The image or its tag is deleted, but restorable.'}
        earlier: {type: string, description: 'The image that the tag named before, if that is stored or restorable.'}
        rebuilds: {$ref: '#/components/schemas/Rebuilds', description: 'What is built on the tag''s earlier images, and needs a rebuild. Absent for a digest, and for a tag that is deleted or has never moved.'}
        images: {items: {$ref: '#/components/schemas/DerivedImage'}, type: array, description: Sorted by repository and tag.}
        count: {type: integer, description: The number of tags on all pages.}
        repository_count: {type: integer}
        pending_repositories: {type: integer, description: 'The number of repositories that are not indexed yet, and whose images may be missing.'}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
      type: object
      required: [repository, digest, images, count, repository_count, pending_repositories, page, pages]
      description: A page of the tagged images that are built on an image, from the repositories that the user may pull. Unless a platform is selected, it covers all platforms of an index, and its digest is the index's.
    Difference:
      properties:
        name: {type: string}
        from: {type: string}
        to: {type: string}
      type: object
      required: [name]
      description: A name whose values differ. A value is absent if that image lacks the name.
    Directory:
      properties:
        users: {items: {$ref: '#/components/schemas/LocalUser'}, type: array}
        groups: {items: {$ref: '#/components/schemas/LocalGroup'}, type: array}
        rules: {items: {$ref: '#/components/schemas/AccessRule'}, type: array}
        has_accounts: {type: boolean, description: Accounts are on.}
        accounts: {items: {$ref: '#/components/schemas/Account'}, type: array}
        assignable_groups: {items: {type: string}, type: array}
        unrestricted: {type: boolean, description: 'There is no policy.access, so every user may do everything.'}
      type: object
      description: The users, groups, and access rules in effect. Only administrators get it.
    DirectoryChange:
      properties:
        path: {type: string}
        growth: {type: integer}
        hidden_growth: {type: integer, description: The difference in the bytes that later layers have deleted or replaced.}
      type: object
      required: [path, growth, hidden_growth]
      description: The difference in size of everything below a directory.
    Disk:
      properties:
        group: {type: integer}
        used: {type: integer, description: Bytes that the registry uses.}
        free: {type: integer, description: The free space in bytes.}
        size: {type: integer, description: The capacity in bytes.}
      type: object
      required: [group, used, free, size]
      description: The disk of an embedded node, in bytes.
    DiskUsage:
      properties:
        images: {type: integer, description: Excludes evicted layers.}
        deleted: {type: integer, description: The deleted images and unfinished pushes.}
        trash: {type: integer, description: Removed layers and duplicate uploads.}
        other: {type: integer, description: 'Metadata, space that awaits compaction, and the files of other programs.'}
        free: {type: integer}
        size: {type: integer}
      type: object
      required: [images, deleted, trash, other, free, size]
      description: The parts of this machine's disk in bytes, which add up to size. On Elliptics groups, other, free, and size are 0. Only administrators get it.
    DismissRequest:
      properties:
        id: {type: string, minLength: 1, description: The ID from the problem's remedy.}
        undo: {type: boolean, description: Makes it a problem again.}
      additionalProperties: false
      type: object
      required: [id]
    Dismissal:
      properties:
        changed: {type: boolean, description: False if the problem was already in the requested state.}
      type: object
      required: [changed]
      description: The outcome of dismissing a problem.
    Document:
      properties:
        kind: {type: string, description: '"SBOM" or "provenance".'}
        digest: {type: string, description: The file's digest.}
        bytes: {type: integer}
        format: {type: string, description: '"SPDX" or "CycloneDX", if the media types declare it.'}
      type: object
      required: [kind, digest, bytes]
      description: A file with an SBOM or with provenance.
    DueImage:
      properties:
        repository: {type: string}
        digest: {type: string}
      type: object
      required: [repository, digest]
      description: A platform image that needs a scan.
    DueImages:
      properties:
        images: {items: {$ref: '#/components/schemas/DueImage'}, type: array}
        count: {type: integer, description: The number of all due images.}
        rescans: {type: integer, description: The number of images at the end of the list that have had a scan before.}
        repositories: {type: integer, description: The number of repositories that the user may scan.}
        pending_repositories: {type: integer, description: The number of those repositories that are not indexed yet.}
      type: object
      required: [images, count, rescans, repositories, pending_repositories]
      description: Up to 100 images that need a scan, with the most urgent first.
    Environment:
      properties:
        name: {type: string}
        reporter: {type: string, description: The user who owns the list. It is empty without authentication.}
        reported: {type: string, format: date-time, description: The time of the last report.}
        stale: {type: boolean, description: Whether the last report is older than two days.}
        images: {type: integer, description: The references in the last report.}
        unconfirmed: {type: integer, description: The references that are kept until an administrator confirms the list.}
        departed: {type: integer, description: The references that are kept for a rollback.}
      type: object
      required: [name, reporter, reported, stale, images, unconfirmed, departed]
      description: A named list of running images. Tags and digests are counted separately.
    EnvironmentImage:
      properties:
        repository: {type: string}
        image: {type: string, description: 'REPOSITORY:TAG or REPOSITORY@DIGEST.'}
        state: {type: string, enum: [running, unconfirmed, departed], description: '"running", "unconfirmed", or "departed".'}
      type: object
      required: [repository, image, state]
      description: A tag or a digest that an environment protects.
    EnvironmentList:
      properties:
        environments: {items: {$ref: '#/components/schemas/Environment'}, type: array}
        images: {items: {$ref: '#/components/schemas/EnvironmentImage'}, type: array, description: The images of the selected environment that the client may pull.}
        notices: {items: {type: string}, type: array}
      type: object
      required: [environments]
      description: The page of environments.
    EnvironmentRequest:
      properties:
        environment: {type: string, maxLength: 100, minLength: 1}
      additionalProperties: false
      type: object
      required: [environment]
    Event:
      properties:
        time: {type: string, format: date-time}
        user: {type: string}
        client: {type: string}
        action: {type: string}
        denied: {type: boolean}
        failed: {type: boolean, description: 'The action was not denied, but ended with an error.'}
        what: {type: string, description: The image or the owner of the token.}
        from: {type: string, description: The repository from which a push was copied.}
        rule: {type: string}
        reason: {type: string, description: Why the action was denied.}
        tags: {items: {type: string}, type: array, description: The tags of the event.}
        digest: {type: string}
        request: {type: string, description: The ID of the request in the access log.}
        token: {type: string, description: The ID of the token that the client has used.}
        credential: {type: string, description: 'The password or token of a login or a denial, or the token that was created or revoked, as in token:ID.'}
        token_name: {type: string, description: The name of the token that was created or revoked.}
        groups_added: {items: {type: string}, type: array, description: The groups that a sign-in has added.}
        groups_removed: {items: {type: string}, type: array, description: The groups that a sign-in has removed.}
        push_check: {type: boolean, description: The pull was a HEAD request whose token also asked for push.}
        machine: {type: string, description: The machine that has recorded the event. A single server has no name.}
      type: object
      required: [time, action]
      description: An entry in the audit log.
    EvictedSpace:
      properties:
        blobs: {type: integer}
        bytes: {type: integer}
      type: object
      required: [blobs, bytes]
      description: The blobs that are only in the bucket.
    Exception:
      properties:
        id: {type: string}
        rule: {type: string}
        repository: {type: string, description: 'A name, or ** for all repositories of the rule.'}
        target: {type: string, description: 'The ID of a vulnerability, or the digest of an image.'}
        reason: {type: string}
        by: {type: string, description: The approver.}
        approved: {type: string, format: date-time}
        until: {type: string, format: date-time}
      type: object
      required: [id, rule, repository, target, reason, by, approved, until]
      description: An approved exception to a pull rule.
    ExceptionList:
      properties:
        exceptions: {items: {$ref: '#/components/schemas/ListedException'}, type: array}
      type: object
      required: [exceptions]
      description: The approved exceptions that have neither expired nor been withdrawn, sorted by their expiry.
    Expired:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        rule: {type: string}
        why: {type: string}
        not_before: {type: string, format: date-time, description: The earliest time of a deletion that only waits for a timer.}
      type: object
      required: [repository, digest, rule, why]
      description: A tag or an untagged image that a retention rule deletes.
    ExpiringTag:
      properties:
        repository: {type: string}
        tag: {type: string}
        why: {type: string}
        kept: {type: boolean, description: A rule of the configuration would keep the tag.}
      type: object
      required: [repository, tag, why]
      description: A tag that a team's rules would delete.
    Field:
      properties:
        name: {type: string}
        value: {type: string}
      type: object
      required: [name, value]
      description: A name with a value.
    File:
      properties:
        path: {type: string}
        type: {type: string, description: 'file, directory, symlink, character device, block device, or fifo.'}
        bytes: {type: integer, description: It is 0 if hard_link is set.}
        mode: {type: string, description: Four octal digits.}
        owner: {type: string, description: 'UID:GID.'}
        link: {type: string, description: The target of a symbolic link.}
        hard_link: {type: string, description: The name of the same file that has its size.}
        layer: {type: integer, description: 'The position of the layer that has written the path, from 0.'}
      type: object
      required: [path, type, bytes, mode, owner, layer]
      description: A path in an image. Names have the escapes of a Go string for quotes, backslashes, unprintable characters, and invalid UTF-8.
    FileChange:
      properties:
        path: {type: string}
        growth: {type: integer}
        aspects: {items: {type: string}, type: array, description: 'What has changed: type, or any of content, link, mode, owner, and capabilities.'}
        from: {$ref: '#/components/schemas/File'}
        to: {$ref: '#/components/schemas/File'}
      type: object
      required: [path, growth]
      description: A path that was added (without from), removed (without to), or changed.
    FileComparison:
      properties:
        from: {$ref: '#/components/schemas/Compared'}
        to: {$ref: '#/components/schemas/Compared'}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array, description: 'The platforms of the second image, if it is an index.'}
        platform_changes: {items: {$ref: '#/components/schemas/PlatformChange'}, type: array, description: The platforms of both images. Absent unless one of them is an index.}
        path: {type: string, description: 'The directory or the file, with symbolic links resolved.'}
        search: {type: string, description: The filter.}
        added: {type: integer}
        removed: {type: integer}
        changed: {type: integer}
        growth: {type: integer, description: 'The difference in bytes between the final file systems, which is negative if the second is smaller.'}
        directories: {items: {$ref: '#/components/schemas/DirectoryChange'}, type: array, description: The 10 subdirectories with the largest differences.}
        changes: {items: {$ref: '#/components/schemas/FileChange'}, type: array, description: 'One page of the changes, the largest difference first.'}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
        hidden_growth: {type: integer, description: The difference in the bytes that later layers have deleted or replaced.}
        hidden_changed: {type: integer, description: The number of paths whose deleted or replaced content differs.}
        hidden: {items: {$ref: '#/components/schemas/HiddenChange'}, type: array, description: 'One page of those paths, the largest difference first.'}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
      type: object
      required: [from, to, path, added, removed, changed, growth, directories, changes, hidden_growth, hidden_changed, hidden, page, pages]
      description: The paths below a directory that differ between two images. The counts include directories. The sum of growth and hidden_growth is the difference in unpacked size.
    FileMistake:
      properties:
        line: {type: integer}
        message: {type: string}
      type: object
      required: [line, message]
      description: A mistake in one line of a file.
    FilesPage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For an index, the digest of the selected platform.'}
        platform: {type: string, description: The selected platform of an index.}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
        path: {type: string, description: 'The directory or the file, with symbolic links resolved.'}
        search: {type: string, description: The filter.}
        layers: {items: {$ref: '#/components/schemas/Layer'}, type: array}
        bytes: {type: integer}
        files: {type: integer, description: The number of paths that are not directories.}
        entries: {items: {$ref: '#/components/schemas/File'}, type: array, description: 'One page of the entries, the largest first. A directory has the size of its content.'}
        largest: {items: {$ref: '#/components/schemas/File'}, type: array, description: The 10 largest files.}
        hidden: {items: {$ref: '#/components/schemas/HiddenFile'}, type: array, description: The 10 largest files that later layers have deleted or replaced.}
        hidden_bytes: {type: integer}
        hidden_files: {type: integer}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
      type: object
      required: [repository, digest, path, layers, bytes, files, entries, largest, hidden, hidden_bytes, hidden_files, page, pages]
      description: A directory of an image. The totals and the largest files include all subdirectories. With a filter, so do the entries, and everything covers only the matching paths.
    Finding:
      properties:
        id: {type: string, maxLength: 100, minLength: 1, description: 'The vulnerability''s CVE if it has exactly one, or else the advisory''s name.'}
        aliases: {items: {type: string, maxLength: 100, minLength: 1}, type: array, maxItems: 1000, description: 'The other names of the vulnerability, such as GHSA-jfh8-c2jp-5v3q.'}
        severity: {type: string, enum: [critical, high, medium, low, unknown]}
        package: {type: string, minLength: 1}
        version: {type: string}
        fix: {type: string, description: The versions that fix the vulnerability.}
        advisory: {type: string, description: The URL of a public description.}
        exceptions: {items: {$ref: '#/components/schemas/RuleException'}, type: array, description: 'The exceptions for the vulnerability, and for the whole image.'}
      type: object
      required: [id, severity, package]
      description: A vulnerability in one version of one package.
    FindingChanges:
      properties:
        compared: {type: boolean, description: False unless scans have recognized packages in both images.}
        added: {items: {$ref: '#/components/schemas/Finding'}, type: array}
        fixed: {items: {$ref: '#/components/schemas/Finding'}, type: array}
      type: object
      required: [compared, added, fixed]
      description: The findings that only one of two images has. It is absent for artifacts, and before the registry's first scan.
    FindingCounts:
      properties:
        critical: {type: integer}
        high: {type: integer}
        medium: {type: integer}
        low: {type: integer}
        unknown: {type: integer}
      type: object
      required: [critical, high, medium, low, unknown]
      description: The number of findings at each level.
    FindingsPage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: The digest of the platform image.}
        platform: {type: string}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array}
        scan: {$ref: '#/components/schemas/ScanStatus', description: 'Nil for an artifact, which is not scanned.'}
        search: {type: string}
        findings: {items: {$ref: '#/components/schemas/Finding'}, type: array, description: 'The findings that match the search, with the most severe first.'}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
      type: object
      required: [repository, digest, findings]
      description: The findings of one platform image, with the most severe first.
    FollowedEntry:
      properties:
        repository: {type: string}
        digest: {type: string}
        source: {type: string, description: The name of the source in the configuration.}
        reason: {type: string}
        since: {type: string, format: date-time}
      type: object
      required: [repository, digest, source, reason, since]
      description: A manifest that one repository refuses, because its source blocks it.
    Following:
      properties:
        name: {type: string}
        url: {type: string}
        state: {type: string, description: 'One of in sync, catching up, promoted, needs attention, waiting for confirmation, failing, and not running.'}
        lag_seconds: {type: number, description: 'The time since synced, or since started before the first complete pass.'}
        interval_seconds: {type: number}
        started: {type: string, format: date-time, description: When the source was first followed.}
        renewed: {type: string, format: date-time, description: When the following process last renewed its lease.}
        synced: {type: string, format: date-time, description: The start of the last pass in which nothing failed and nothing was held.}
        first_copied: {type: string, format: date-time, description: The end of the first pass that copied tags and left no download running.}
        received_bytes: {type: integer, description: Since the following process started.}
        saved_bytes: {type: integer, description: By deltas since the following process started.}
        error: {type: string, description: Why the last pass failed as a whole.}
        whole_layers: {$ref: '#/components/schemas/WholeLayers', description: 'Why deltas have not helped with some layers, in the same period as the counts of bytes.'}
        repositories: {type: integer}
        tags: {type: integer}
        kept: {type: integer, description: 'Tags that the source no longer has, or that are not selected.'}
        paused: {type: integer, description: Tags that were changed locally.}
        held: {type: integer, description: Changes that wait for confirmation.}
        problems: {type: integer, description: 'Incompletely followed repositories, and patterns that match nothing.'}
        public: {type: integer, description: Repositories that need a login only at the source.}
        copying: {type: integer, description: Repositories with downloads that have outlasted a pass.}
        promoted: {type: integer, description: Selected repositories that a failover has detached from the source.}
        missing: {type: integer, description: 'Tags that the source serves, but that were deleted locally.'}
        has_source_address: {type: boolean, description: 'All repositories are promoted, and the source''s URL leads to this registry.'}
        acknowledged: {type: integer, description: Differences that an operator has accepted.}
        unused_tag_patterns: {items: {type: string}, type: array, description: 'Patterns that match no tag at the source, while other patterns do.'}
        deltas: {type: string, description: Either offered or not offered by the source. It is absent if the follower has not turned deltas on.}
        details: {items: {$ref: '#/components/schemas/FollowingDetail'}, type: array, description: 'Up to 10 examples for each of problems, copying, held, and paused.'}
      type: object
      required: [name, url, state, lag_seconds, interval_seconds, received_bytes, repositories, tags, kept, paused, held, problems, public, copying, promoted, missing, acknowledged]
      description: How far this registry has followed a source.
    FollowingDetail:
      properties:
        name: {type: string, description: 'REPOSITORY or REPOSITORY:TAG.'}
        message: {type: string}
      type: object
      required: [name, message]
      description: Why a repository or tag is not in step with its source.
    FreePlan:
      properties:
        scope: {type: string}
        repositories: {items: {$ref: '#/components/schemas/FreeRepository'}, description: 'Sorted by number of deletions, highest first.', type: [array, "null"]}
        more: {type: integer, description: The number of repositories that are not listed.}
        read: {type: string, format: date-time, description: When the deletions were counted.}
      type: object
      required: [scope, repositories]
      description: The repositories of a quota in which the user can free space.
    FreeRepository:
      properties:
        name: {type: string}
        deleted: {type: integer, description: The number of deletions that would become permanent.}
      type: object
      required: [name, deleted]
      description: A repository with deleted images.
    FreeRepositoryRequest:
      properties:
        repository: {type: string, minLength: 1}
      additionalProperties: false
      type: object
      required: [repository]
    FreeSpaceRequest:
      properties:
        repository: {$ref: '#/components/schemas/Strings', description: Up to 100 repositories.}
        before: {type: string, format: date-time, description: Images that were deleted after this time stay restorable. Send the field read of the preview.}
      additionalProperties: false
      type: object
      required: [repository]
    Freed:
      properties:
        manifests: {type: integer}
        blobs: {type: integer}
        quotas: {items: {$ref: '#/components/schemas/Quota'}, description: The quotas of the selected repositories after the operation., type: [array, "null"]}
        unfinished_pushes: {$ref: '#/components/schemas/AwaitedBlobs', description: 'The recently uploaded layers that no manifest refers to. They were not removed, because their manifest may still be pushed.'}
      type: object
      required: [manifests, blobs, quotas]
      description: The numbers of removed manifests and blobs, and the quotas afterwards.
    FreedQuota:
      properties:
        quotas: {items: {$ref: '#/components/schemas/QuotaUsage'}, type: array, description: The repository's quotas afterwards.}
        unfinished_pushes: {$ref: '#/components/schemas/AwaitedBlobs', description: 'The layers that stay, because their manifest may still arrive.'}
        untagged: {$ref: '#/components/schemas/UntaggedAmount', description: 'The repository''s remaining untagged images, which keep their layers.'}
      type: object
      description: The outcome of freeing a quota.
    Garbage:
      properties:
        blobs: {type: integer, description: 'Blobs counts the blobs of deleted images, and the blobs that still have no manifest an hour after their upload. Bytes is the size of these blobs plus the size of the deleted images'' manifests. All of this is removed after the grace period.'}
        bytes: {type: integer}
        trash: {type: integer, description: In bytes.}
      type: object
      required: [blobs, bytes, trash]
      description: The size of unreferenced data that has not been removed yet. Data is counted once, however many replicas it has.
    Gone:
      properties:
        error: {type: string, description: A sentence for people. Its wording can change.}
        code: {$ref: '#/components/schemas/ErrorCode'}
        deleted: {$ref: '#/components/schemas/DeletedImage'}
        may_restore: {type: boolean, description: The restore period has not ended.}
      type: object
      required: [error, code, deleted, may_restore]
      description: A deleted tag or image. Only users who may restore it get this document.
    Grant:
      properties:
        action: {type: string}
        clients: {items: {type: string}, type: array}
      type: object
      required: [action, clients]
      description: The clients to which a rule permits an action.
    HeldTag:
      properties:
        repository: {type: string}
        tag: {type: string}
        served: {type: string}
        digest: {type: string, description: The new image.}
        reason: {type: string}
      type: object
      required: [repository, tag, served, digest, reason]
      description: A tag that keeps its previous image, because its new image has not passed a gate.
    HiddenChange:
      properties:
        path: {type: string}
        growth: {type: integer}
        from_bytes: {type: integer}
        to_bytes: {type: integer}
      type: object
      required: [path, growth, from_bytes, to_bytes]
      description: A path whose deleted or replaced content differs between two images. The sizes include all such versions of the path.
    HiddenFile:
      properties:
        path: {type: string}
        bytes: {type: integer}
        layer: {type: integer, description: 'The position of the layer that has the file, from 0.'}
        by: {type: integer, description: The position of the layer that hides it.}
        replaced: {type: boolean, description: The final file system has the path.}
      type: object
      required: [path, bytes, layer, by, replaced]
      description: A file that a pull transfers, although a later layer has deleted or replaced it.
    History:
      properties:
        changes: {items: {$ref: '#/components/schemas/HistoryEntry'}, type: array, description: Newest first.}
      type: object
      required: [changes]
      description: The changes of a tag, newest first.
    HistoryEntry:
      properties:
        time: {type: string, format: date-time}
        digest: {type: string, description: Absent if the change deleted the tag.}
        by: {type: string}
        with: {type: string, description: The image that was deleted with the tag.}
        state: {type: string, description: 'The state of the image: there, deleted, or gone.'}
        until: {type: string, format: date-time, description: The end of the restore period.}
        blocked: {type: boolean, description: 'The image is stored or restorable, but a block refuses it.'}
      type: object
      required: [time]
      description: The JSON output of "history" for one version of a tag.
    Hit:
      properties:
        repository: {type: string}
        digest: {type: string}
        tags: {items: {type: string}, type: array, description: Up to 10 tags of the manifest and of the indexes that list it.}
        more_tags: {type: boolean}
        platform: {type: string, description: Empty unless an index lists the manifest.}
        pushed: {type: string, format: date-time}
        has_layer: {type: boolean, description: One of the image's layers matches a digest.}
        matches: {items: {$ref: '#/components/schemas/SearchMatch'}, type: array, description: Up to 10 packages and findings.}
        more_matches: {type: boolean}
        blocked: {type: boolean, description: A block refuses the manifest.}
        pulled: {type: string, format: date-time, description: 'The last pull of the manifest, of one of its platforms, or of an index that lists it, up to a day too early. A refused pull counts too. Absent if no pull was recorded.'}
        environments: {items: {type: string}, type: array, description: The environments in which the manifest runs. Only a viewer with a login gets them.}
      type: object
      required: [repository, digest, pushed]
      description: A manifest whose tag, digest, package, or finding matches a query.
    Image:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For a multi-platform image, the digest of the index.'}
        media_type: {type: string}
        kind: {type: string, description: 'Such as "image", "Helm chart", or "SBOM".'}
        artifact_type: {type: string, description: 'The artifact type that the manifest declares, or "" for a container image.'}
        subject: {type: string, description: The manifest that this artifact is attached to.}
        pushed: {type: string, format: date-time}
        by: {type: string}
        pulled: {type: string, format: date-time, description: 'The last pull of the image or of one of its platforms, up to a day too early. Absent if no pull was recorded.'}
        command: {type: string, description: The first entry of commands.}
        commands: {items: {$ref: '#/components/schemas/PullCommand'}, type: [array, "null"]}
        platform: {type: string, description: 'The platform of the displayed image, such as "linux/arm64", or "" if it is unknown.'}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array, description: The images of an index. The page shows the selected one.}
        bytes: {type: integer, description: The size of a pull.}
        layers: {items: {$ref: '#/components/schemas/Layer'}, type: [array, "null"]}
        config: {items: {$ref: '#/components/schemas/Field'}, type: array}
        bases: {items: {$ref: '#/components/schemas/Base'}, type: array, description: 'The stored images that this image extends and that the user may pull, the nearest first.'}
        base: {$ref: '#/components/schemas/Base', description: The first entry of bases.}
        base_pending: {type: boolean, description: 'Bases may be missing, because the search index is being updated.'}
        outdated_platforms: {items: {type: string}, type: array, description: The other platforms of the index that have a base with a lost tag.}
        annotations: {items: {$ref: '#/components/schemas/Field'}, type: array, description: 'The annotations of the index and of the image, and the image''s labels.'}
        attached: {items: {$ref: '#/components/schemas/Attached'}, type: array}
        provenance: {$ref: '#/components/schemas/Provenance'}
        signatures: {items: {$ref: '#/components/schemas/Signature'}, type: array, description: 'The verdicts for digest. For a signature or an attestation, its own verdicts for subject.'}
        platform_signatures: {items: {$ref: '#/components/schemas/Signature'}, type: array, description: The verdicts for the selected platform. They do not cover the index.}
        history: {items: {$ref: '#/components/schemas/TagVersion'}, type: array}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
        scan: {$ref: '#/components/schemas/ScanStatus', description: 'The scan status of the displayed image. It is absent for an artifact, and if the registry has never scanned any image.'}
        findings: {items: {$ref: '#/components/schemas/Finding'}, type: array, description: The 10 most severe findings.}
        assessment: {$ref: '#/components/schemas/Assessment', description: 'The signatures, scans, and pull rule violations of the page''s manifest. For an index, it covers all platforms. It is absent if the registry has no scans, pull rules, trusted keys, or reports of running images.'}
        exceptions: {items: {$ref: '#/components/schemas/RuleException'}, type: array, description: The exceptions for the whole image.}
        violations: {items: {$ref: '#/components/schemas/Violation'}, type: array, description: 'A copy of the assessment''s violations, for existing clients.'}
        immutable: {type: boolean, description: A rule protects the tag.}
        may_delete: {type: boolean}
        may_restore: {type: boolean}
        other_tags: {items: {type: string}, type: array, description: 'The other tags of the image, versions first.'}
        more_tags: {type: boolean, description: The image may have further tags.}
      type: object
      required: [repository, digest, media_type, kind, pushed, command, commands, bytes, layers, may_delete, may_restore]
      description: An image or an artifact. For an index, the details are those of the selected platform.
    ImageRemoval:
      properties:
        dry_run: {type: boolean}
        reference: {type: string}
        complete: {type: boolean}
        digest: {type: string, description: The image's digest.}
        removed: {type: boolean, description: 'The image itself was removed, not only a tag.'}
        needed_by: {type: string, description: The tag or index that keeps the image.}
        tags: {items: {type: string}, type: array, description: Removed tags.}
        until: {type: string, format: date-time, description: The end of the restore period.}
        running: {items: {type: string}, type: array, description: The environments that run it.}
      type: object
      required: [dry_run, reference, complete, digest, removed, tags]
      description: What "rm" reports in JSON for each image.
    ImmutablePreview:
      properties:
        count: {type: integer}
        spared_count: {type: integer, description: How many of the tags retention could then no longer delete.}
        tags: {items: {$ref: '#/components/schemas/CoveredTag'}, type: array, description: 'Up to 1,000 spared tags, and up to 1,000 others.'}
        followed: {items: {type: string}, type: array, description: The repositories that the rule skips until a promotion.}
      type: object
      required: [count, spared_count, tags]
      description: The existing tags that a rule would cover.
    ImmutableRequest:
      properties:
        team: {type: string, minLength: 1}
        name: {type: string, minLength: 1}
        repositories: {$ref: '#/components/schemas/Strings', description: Patterns relative to the team's namespace. The default is all.}
        tags: {$ref: '#/components/schemas/Strings'}
        except: {$ref: '#/components/schemas/Strings'}
      additionalProperties: false
      type: object
      required: [name, team]
    ImmutableRule:
      properties:
        id: {type: string}
        name: {type: string}
        repositories: {items: {type: string}, type: array}
        tags: {items: {type: string}, type: array}
        except: {items: {type: string}, type: array}
        by: {type: string}
        added: {type: string, format: date-time}
        unreadable: {type: boolean, description: 'A later version has written the rule, so it protects all of the team''s tags.'}
      type: object
      required: [id, name, tags, by, added]
      description: A rule that keeps the matching tags from being moved or deleted.
    Invitation:
      properties:
        name: {type: string}
        groups: {items: {type: string}, type: array}
        url: {type: string, description: 'The secret link, which cannot be shown again.'}
        expires: {type: string, format: date-time}
        warnings: {items: {type: string}, type: array, description: The rules and the home that come with the name.}
        permissions: {items: {$ref: '#/components/schemas/Permission'}, type: array, description: Everything that the user will be allowed.}
      type: object
      required: [name, url, expires]
      description: A new invitation.
    InviteUserRequest:
      properties:
        name: {type: string, minLength: 1, description: The name of the account.}
        groups: {$ref: '#/components/schemas/Strings', description: 'Groups from auth.accounts.groups. By default, a reset keeps the groups.'}
        reset: {type: boolean, description: 'End the password, sessions, and tokens of an existing account.'}
        team: {type: string, minLength: 1, description: A team that the account joins.}
        role: {type: string, minLength: 1, description: 'The role in that team: reader (the default), developer, or lead.'}
        adopt: {type: boolean, description: Give a new account the home and the rules of an earlier user with its name.}
      additionalProperties: false
      type: object
      required: [name]
    InvitedNameRequest:
      properties:
        code: {type: string, minLength: 1}
      additionalProperties: false
      type: object
      required: [code]
    Layer:
      properties:
        digest: {type: string}
        media_type: {type: string}
        bytes: {type: integer}
        command: {type: string, description: 'The build command, or the file name.'}
        images: {type: integer, description: The number of other images in this repository that have the layer.}
        repositories: {items: {type: string}, type: array, description: Other repositories that have the layer.}
        more: {type: boolean, description: 'Further images or repositories may have the layer, beyond those counted and listed.'}
      type: object
      required: [digest, bytes, images]
      description: A layer of an image, or a file of an artifact.
    LayerPair:
      properties:
        from: {$ref: '#/components/schemas/Layer'}
        to: {$ref: '#/components/schemas/Layer'}
      type: object
      description: The layers that the two images have in the same place.
    LiftedBlocks:
      properties:
        lifted: {items: {$ref: '#/components/schemas/RegistryWideBlock'}, type: array}
        followed: {items: {$ref: '#/components/schemas/FollowedEntry'}, type: array, description: The blocks of a former source that were lifted in promoted repositories.}
        notices: {items: {type: string}, type: array, description: Says what stays blocked.}
      type: object
      required: [lifted]
      description: The outcome of lifting a block.
    ListPage:
      properties:
        repositories: {items: {type: string}, type: array}
        repository: {type: string}
        tags: {items: {$ref: '#/components/schemas/ListedTag'}, type: array}
        next: {type: string, description: Absent on the last page.}
      type: object
      description: One page of a listing of repositories or tags.
    ListedDeletion:
      properties:
        repository: {type: string}
        tags: {items: {type: string}, type: array}
        digest: {type: string, description: 'Absent for a whole repository, and for a cleanup.'}
        cleanup: {type: string, description: 'The ID of a cleanup of untagged images, for /ui/untagged/restore.'}
        images: {type: integer, description: The number of deleted manifests.}
        deleted: {type: string, format: date-time}
        by: {type: string}
        until: {type: string, format: date-time, description: The end of the restore period.}
      type: object
      required: [repository, images, deleted, until]
      description: A deleted image or repository.
    ListedException:
      properties:
        id: {type: string}
        rule: {type: string}
        repository: {type: string, description: 'A name, or ** for all repositories of the rule.'}
        target: {type: string, description: 'The ID of a vulnerability, or the digest of an image.'}
        reason: {type: string}
        by: {type: string, description: The approver.}
        approved: {type: string, format: date-time}
        until: {type: string, format: date-time}
        ignored: {type: string, description: Why the exception does not apply at the moment. Absent if it applies.}
        may_withdraw: {type: boolean}
      type: object
      required: [id, rule, repository, target, reason, by, approved, until, may_withdraw]
      description: An Exception with its current state.
    ListedTag:
      properties:
        name: {type: string}
        digest: {type: string}
        media_type: {type: string}
        kind: {type: string, description: 'What the manifest declares itself to be, such as image or build cache.'}
        size: {type: integer, description: The bytes of all platforms.}
        set: {type: string, format: date-time}
        by: {type: string}
        pushed: {type: string, format: date-time, description: 'The last push, by which retention ranks the tag.'}
        only_name: {type: boolean, description: 'The tag is sha256-HEX and keeps the image with that digest, which no other tag or tagged index does.'}
        blocked: {type: boolean, description: A block refuses the tag or its image.}
      type: object
      required: [name, digest, media_type, size, set]
      description: A tag with its image.
    ListingIndex:
      properties:
        digest: {type: string}
        tags: {items: {type: string}, type: array}
        deleted: {type: boolean, description: 'The index is deleted, but restorable.'}
      type: object
      required: [digest]
      description: An index that lists an image, directly or through another index.
    LocalGroup:
      properties:
        name: {type: string}
        members: {items: {type: string}, type: array}
      type: object
      required: [name]
      description: An entry of policy.groups.
    LocalUser:
      properties:
        name: {type: string}
        admin: {type: boolean}
      type: object
      required: [name]
      description: A user of the htpasswd file.
    Login:
      properties:
        providers: {items: {$ref: '#/components/schemas/Provider'}, type: array}
        error: {type: string, description: Why a form was refused.}
      type: object
      description: The ways to sign in.
    Machine:
      properties:
        name: {type: string}
        role: {type: string, description: 'One of leader, voter, and learner.'}
        votes: {type: boolean}
        up: {type: boolean}
        complete: {type: boolean, description: It is in sync.}
        state: {type: string, description: A human-readable description of the member's state.}
        lag: {type: integer, description: The number of log entries that it is behind.}
        disk_free: {type: integer, description: The free disk space in bytes.}
        disk_size: {type: integer, description: The disk's capacity in bytes; 0 if it is unknown.}
        compared: {type: string, format: date-time, description: When it last compared its data with the other members.}
      type: object
      required: [name, role, votes, up, complete, state, lag]
      description: A member of a cluster.
    ManagedRobots:
      properties:
        rule: {type: string}
        patterns: {items: {type: string}, type: array, description: The names of the robots.}
        max_seconds: {type: integer, description: The maximum lifetime of a token. Absent if there is no limit.}
      type: object
      required: [rule, patterns]
      description: A rule in policy.robots that names the user as a manager.
    MeasuredSpace:
      properties:
        repository: {type: string, description: Empty for a total.}
        tags: {type: integer}
        manifests: {type: integer}
        bytes: {type: integer, description: 'The size of the manifests and the blobs that they refer to, each counted once.'}
        unique: {type: integer, description: It is -1 unless it was requested.}
        unused: {type: integer, description: The bytes of deleted images and unfinished pushes.}
        untagged: {type: integer, description: The bytes that only untagged images use.}
        untagged_images: {type: integer}
      type: object
      required: [tags, manifests, bytes, unique]
      description: The size of a repository, or the total of several, according to their manifests. Data is counted once, however many replicas it has.
    Membership:
      properties:
        team: {type: string}
        role: {type: string, enum: [reader, developer, lead]}
      type: object
      required: [team, role]
      description: A user's role in a team.
    MirroredImageRequest:
      properties:
        image: {type: string, minLength: 1, description: 'The image of a block, or REPOSITORY:TAG or REPOSITORY:TAG@DIGEST for a release.'}
      additionalProperties: false
      type: object
      required: [image]
    MirroredSpace:
      properties:
        bytes: {type: integer, description: 'The size of the cached images, counting shared layers once.'}
        space: {type: integer, description: The limit in bytes.}
      type: object
      required: [bytes]
      description: The pull-through cache.
    MissingImage:
      properties:
        image: {type: string, description: 'REPOSITORY:TAG or REPOSITORY@DIGEST.'}
        digest: {type: string, description: The image to which a missing tag last pointed.}
        deleted: {type: string, format: date-time, description: 'When the image was deleted, if that is known.'}
        until: {type: string, format: date-time, description: The end of the restore period. It is absent if that has passed.}
      type: object
      required: [image]
      description: A running image that this registry lacks.
    Move:
      properties:
        repository: {type: string}
        tag: {type: string}
        now: {$ref: '#/components/schemas/TagVersion'}
        then: {$ref: '#/components/schemas/TagVersion'}
      type: object
      required: [repository, tag, now, then]
      description: The current image of a tag, and the earlier image that it would point to.
    MovedTag:
      properties:
        repository: {type: string}
        tag: {type: string}
        from: {type: string, description: The base.}
        to: {type: string, description: The tag's current image for the same platform.}
        warning: {type: boolean, description: 'False for a remark: the tag is latest, and the base still has another tag in the repository.'}
      type: object
      required: [repository, tag, from, to, warning]
      description: A tag that has named a base, and now leads to an image with other layers, unless the shown image already has those instead of the base's.
    Namespace:
      properties:
        name: {type: string}
        repositories: {type: integer}
      type: object
      required: [name, repositories]
      description: A common prefix of repository names.
    NewToken:
      properties:
        id: {type: string}
        name: {type: string, description: Such as "laptop".}
        for: {type: string, description: The user or robot that owns it.}
        repositories: {items: {type: string}, type: array, description: Absent if there is no restriction.}
        actions: {items: {type: string}, type: array, description: Absent if there is no restriction.}
        created: {type: string, format: date-time}
        by: {type: string, description: The user who created it.}
        expires: {type: string, format: date-time}
        used: {type: string, format: date-time, description: The day of its last use.}
        ended: {type: boolean, description: It is no longer valid. It is absent from a new token.}
        expires_soon: {type: boolean, description: It expires within 14 days.}
        warnings: {items: {type: string}, type: array, description: Says where it does not agree with the access rules.}
        secret: {type: string, description: The password. It cannot be retrieved later.}
      type: object
      required: [id, for, secret]
      description: A new token.
    NewWebhook:
      properties:
        id: {type: string}
        name: {type: string}
        origin: {type: string, description: The URL without its path and query.}
        format: {type: string}
        actions: {items: {type: string}, type: array}
        repositories: {items: {type: string}, type: array}
        tags: {items: {type: string}, type: array}
        header: {type: string, description: The name of the header.}
        by: {type: string}
        added: {type: string, format: date-time}
        stopped: {type: string, description: Why the webhook sends nothing.}
        waiting: {type: integer, description: The events in this machine's queue.}
        lost: {type: integer, description: The events that this machine has dropped.}
        last: {$ref: '#/components/schemas/Delivery', description: This machine's latest attempt since its start.}
        next_attempt: {type: string, format: date-time, description: When this machine repeats a failed attempt.}
        secret: {type: string, description: The key of the Standard Webhooks signature.}
      type: object
      required: [id, name, origin, format, actions, by, added, waiting, lost, secret]
      description: A team's new webhook.
    Node:
      properties:
        address: {type: string}
        up: {type: boolean}
        groups: {items: {type: integer}, type: array}
        error: {type: string, description: Why the node is unreachable.}
      type: object
      required: [address, up, groups]
      description: An Elliptics node.
    Outlook:
      properties:
        tags: {type: integer}
        manifests: {type: integer, description: The number of untagged images.}
        bytes: {type: integer}
        from: {type: string, format: date-time, description: The time of the first deletion.}
        pulls_keep: {type: boolean, description: Pulls postpone all of the deletions.}
        uncertain: {type: boolean, description: 'Some depend on a budget, or on the overlapping rules of a team.'}
        items: {items: {$ref: '#/components/schemas/Upcoming'}, type: array, description: 'The deletions, up to a limit.'}
      type: object
      required: [tags, manifests, bytes, from]
      description: Outlook sums up what retention rules will delete, unless somebody pushes or pulls.
    Package:
      properties:
        name: {type: string}
        version: {type: string}
        type: {type: string, description: 'The type of its package URL, such as deb.'}
        license: {type: string}
      type: object
      required: [name]
      description: A software package.
    Packages:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For an index, the digest of the selected platform''s image.'}
        platform: {type: string, description: The selected platform of an index.}
        platforms: {items: {$ref: '#/components/schemas/Platform'}, type: array}
        sboms: {items: {$ref: '#/components/schemas/Document'}, type: array, description: All SBOMs of the image.}
        selected: {type: string, description: The digest of the SBOM that is listed.}
        format: {type: string, description: Such as "SPDX 2.3"; "" if no SBOM was read.}
        scanner: {type: string, description: Set if the packages come from a scan.}
        search: {type: string}
        packages: {items: {$ref: '#/components/schemas/Package'}, type: array, description: 'The packages that match the search, sorted by name.'}
        problem: {type: string, description: Why the SBOM could not be read.}
        incomplete: {type: string, description: Why only a part of the SBOM was read.}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
      type: object
      required: [repository, digest, sboms, packages]
      description: The packages in an SBOM or, without one, in the last scan.
    PasswordForm:
      properties:
        error: {type: string, description: 'Always empty, and kept for compatibility.'}
      type: object
      description: The form for a new password.
    People:
      properties:
        users: {items: {$ref: '#/components/schemas/Profile'}, type: array}
        issuer_users: {items: {$ref: '#/components/schemas/Profile'}, type: array, description: 'The users of issuers who have a token, or who are direct members of a team.'}
        filter: {type: string}
        notices: {items: {type: string}, type: array}
      type: object
      required: [users]
      description: The users of the password file, and the accounts.
    Permission:
      properties:
        client: {type: string, description: 'A client, as an access rule names it.'}
        actions: {items: {type: string}, type: array}
        repositories: {items: {type: string}, type: array}
        reason: {type: string}
      type: object
      required: [client, actions, reason]
      description: What one rule or one role in a team allows a client.
    Plan:
      properties:
        changes: {items: {$ref: '#/components/schemas/PlanChange'}, type: array, description: The losses come first.}
        losses: {type: integer, description: The number of changes that are losses.}
        omitted: {type: integer, description: 'The number of changes beyond the limit of 5,000.'}
        not_checked: {items: {type: string}, type: array, description: What else the policy may affect.}
        complete: {type: boolean, description: It is false if a missing key or an unreadable record has left a gap.}
        warnings: {items: {type: string}, type: array, description: Questionable settings in the policy.}
      type: object
      required: [changes, losses, omitted, not_checked, complete, warnings]
      description: What a proposed policy would change.
    PlanChange:
      properties:
        effect: {type: string, description: 'The losses are denies, deletes, will-delete, expires-unused, refuses, will-refuse, fills, unlocks, locks, and removes. The other effects are expires, grants, keeps, reports, accepts, frees, and edits.'}
        rule: {type: string}
        client: {type: string, description: 'A user, a robot, or anonymous. Without it, a pull rule''s change concerns all clients that are not exempt.'}
        action: {type: string, description: The permission that the client loses or gains.}
        running: {type: boolean, description: Whether the images run in an environment.}
        unit: {type: string, description: 'It is registry, prefix, repository, tag, manifest, or image. It is entry for removes and edits, whose items are phrases.'}
        kind: {type: string, description: 'It is access, retention, pull, quota, immutable, robots, group, namespace, webhook, or signatures.'}
        loss: {type: boolean}
        summary: {type: string, description: One line for people. Its wording can change.}
        count: {type: integer, description: The number of affected units.}
        hidden: {type: integer, description: How many of them are in repositories that you may not pull.}
        items: {items: {$ref: '#/components/schemas/PlanItem'}, type: array, description: 'The other units, up to a limit.'}
        tokens: {items: {type: string}, type: array, description: The IDs of the client's affected tokens.}
        token_used: {type: string, format: date-time, description: The last day on which one of these tokens was used.}
        forecast: {$ref: '#/components/schemas/Outlook', description: 'For expires and expires-unused, the first date and the bytes of the deletions.'}
      type: object
      required: [effect, unit, kind, loss, summary, count, hidden, items]
      description: One effect of a rule, or one effect on a client, with everything that it affects.
    PlanItem:
      properties:
        name: {type: string, description: 'Such as team/app, team/, or team/app:1.0.'}
        digest: {type: string}
        reason: {type: string}
        environments: {items: {type: string}, type: array}
        from: {type: string, format: date-time, description: 'For expires and expires-unused, the earliest time of the deletion.'}
      type: object
      required: [name]
      description: An affected repository, prefix, tag, or image. For the unit Entry, it is a phrase.
    PlanRequest:
      properties:
        configuration: {type: string, minLength: 1, description: A YAML document with only the sections policy and signatures.}
        files: {$ref: '#/components/schemas/Strings', description: 'The public keys and certificates that the registry has not loaded. The first line of each entry is a configuration key, such as signatures[0].file, and the rest is the file''s content.'}
      additionalProperties: false
      type: object
      required: [configuration]
    PlanTeamsRequest:
      properties:
        file: {type: string, minLength: 1, description: The YAML text.}
        remove_robots: {type: boolean, description: Also remove a team's own robots that the file lacks.}
        keep_tokens: {type: boolean, description: Keep the robots' tokens that removed members have created.}
        all_teams: {type: boolean, description: Refuse the request unless the user may see every team.}
      additionalProperties: false
      type: object
      required: [file]
    Platform:
      properties:
        name: {type: string}
        digest: {type: string}
        missing: {type: boolean, description: The image was never pushed.}
        selected: {type: boolean}
      type: object
      required: [name, digest]
      description: An image in an index.
    PlatformBase:
      properties:
        platforms: {items: {type: string}, type: array}
        base: {$ref: '#/components/schemas/BaseCopy', description: Of the first of these platforms.}
      type: object
      required: [platforms]
      description: The nearest base of some platforms of an index.
    PlatformChange:
      properties:
        name: {type: string, description: 'As in the second image, unless that lacks the platform.'}
        change: {type: string, enum: [same, changed, added, removed], description: A platform has changed if its manifests have different digests.}
      type: object
      required: [name, change]
      description: A platform of one or both of two compared images.
    PreviewRetentionRequest:
      properties:
        team: {type: string, minLength: 1}
        name: {type: string, minLength: 1, description: The name of the rule.}
        remove: {type: boolean, description: Removes the rule. The remaining fields are then ignored.}
        repositories: {$ref: '#/components/schemas/Strings', description: Patterns relative to the team's namespace. The default is all.}
        tags: {$ref: '#/components/schemas/Strings'}
        except: {$ref: '#/components/schemas/Strings'}
        newest: {type: integer}
        pushed: {type: string, minLength: 1, description: 'A period, such as 30d.'}
        pulled: {type: string, minLength: 1}
      additionalProperties: false
      type: object
      required: [name, team]
    Problem:
      properties:
        error: {type: string, description: A sentence for people. Its wording can change.}
        code: {$ref: '#/components/schemas/ErrorCode'}
      type: object
      required: [error, code]
      description: An error.
    Profile:
      properties:
        name: {type: string}
        account: {type: boolean}
        groups: {items: {type: string}, type: array}
        teams: {items: {$ref: '#/components/schemas/Membership'}, type: array}
        used: {type: string, format: date-time, description: The day on which an account or one of its tokens was last used.}
        invited_until: {type: string, format: date-time, description: Present while an account has a valid invitation.}
      type: object
      required: [name, account, groups, teams]
      description: The local groups and the teams of a user.
    Provenance:
      properties:
        source: {type: string, description: The URL of the source repository.}
        commit: {type: string}
        builder: {type: string, description: The URL of the build or of the build platform.}
      type: object
      description: The origin of an image as it was pushed. It is not verified.
    Provider:
      properties:
        name: {type: string}
        url: {type: string}
      type: object
      required: [name, url]
      description: An OpenID Connect issuer, with the URL that starts a sign-in.
    PullCommand:
      properties:
        client: {type: string, description: 'Docker, podman, helm, modctl, ollama, or oras.'}
        by: {type: string, description: Either tag or digest.}
        command: {type: string}
      type: object
      required: [client, by, command]
      description: A shell command that downloads an image.
    PullLimit:
      properties:
        total: {type: integer}
        remaining: {type: integer}
      type: object
      required: [total, remaining]
      description: The rate limit that an upstream has last reported.
    PullVerdict:
      properties:
        blocked: {type: boolean, description: 'A block refuses the image, whatever the rules say.'}
        violations: {items: {$ref: '#/components/schemas/Violation'}, type: array, description: 'The violations that have begun, or will begin within 14 days.'}
        unscanned: {items: {type: string}, type: array, description: The rules that accept the image only because it has not been scanned.}
        explanation: {items: {type: string}, type: array, description: 'The decision of each rule, in sentences for people.'}
      type: object
      required: [explanation]
      description: What the pull rules decide about one user's pull of an image.
    PulledBy:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For a deleted tag, its last image.'}
        earlier: {items: {type: string}, type: array, description: 'The other images in the tag''s history, newest first.'}
        unsearched: {items: {type: string}, type: array, description: 'The repositories that are not indexed yet, or cannot be read completely. Their images and the pulls of those images may be missing.'}
        notices: {items: {type: string}, type: array}
        pullers: {items: {$ref: '#/components/schemas/Puller'}, type: array, description: The most recent first.}
        coverage: {$ref: '#/components/schemas/Coverage'}
      type: object
      required: [repository, digest, pullers, coverage]
      description: The clients that have recently pulled an image, one of its platforms, an index that lists it, or a copy. For a tag, it also covers the earlier images and their platforms.
    Puller:
      properties:
        user: {type: string, description: Missing for anonymous clients.}
        client: {type: string}
        token: {type: string}
        repository: {type: string}
        day: {type: string, format: date, description: The day of the last pull in UTC.}
        tags: {items: {type: string}, type: array, description: Missing if the client has pulled only by digest.}
        digests: {items: {type: string}, type: array, description: The manifests that the client has got.}
        index_only: {type: boolean, description: The client has got only an index. It may have had the platform already.}
        refused: {type: boolean, description: 'The client has got only an index, and a request for the platform was refused.'}
        scanner: {type: boolean, description: All of these pulls were scans by a client with the scan permission.}
        push_check: {type: boolean, description: 'All of these requests were HEAD requests whose token also asked for push, as before a push.'}
      type: object
      required: [repository, day, digests]
      description: A client's pulls from one repository. Only auditors get its address and its token.
    Quota:
      properties:
        rule: {type: string}
        scope: {type: string, description: 'A repository, or a prefix with a trailing slash.'}
        bytes: {type: integer}
        max_bytes: {type: integer, description: Absent if there is no limit.}
        tags: {type: integer, description: 'The number of tags, including those for signatures and other attachments, such as sha256-HEX.sig.'}
        max_tags: {type: integer, description: Absent if there is no limit.}
        may_free: {type: boolean, description: Whether the viewer may permanently remove deleted images to make room.}
      type: object
      required: [rule, scope, bytes, tags, may_free]
      description: The usage of a quota, including deleted images that can be restored.
    QuotaUsage:
      properties:
        rule: {type: string}
        scope: {type: string, description: 'A repository, or a prefix with a trailing slash.'}
        bytes: {type: integer}
        max_bytes: {type: integer, description: Absent if there is no limit.}
        tags: {type: integer, description: 'The number of tags, including those for signatures and other attachments, such as sha256-HEX.sig.'}
        max_tags: {type: integer, description: Absent if there is no limit.}
      type: object
      required: [rule, scope, bytes, tags]
      description: The usage of a quota by one repository or prefix. It includes the layers of deleted images until they are garbage collected.
    Rebuild:
      properties:
        tag: {type: string}
        digest: {type: string, description: 'For an index, that of the first outdated platform.'}
        platforms: {items: {type: string}, type: array, description: The outdated platforms of an index.}
        pushed: {type: string, format: date-time}
      type: object
      required: [tag, digest, pushed]
      description: A tag that needs a rebuild.
    RebuildRepository:
      properties:
        name: {type: string}
        tags: {items: {$ref: '#/components/schemas/Rebuild'}, type: array, description: The newest image first.}
      type: object
      required: [name, tags]
      description: The tags of one repository that need a rebuild.
    Rebuilds:
      properties:
        repositories: {items: {$ref: '#/components/schemas/RebuildRepository'}, type: array, description: Sorted by name.}
        count: {type: integer, description: The number of tags in all repositories.}
        remarks: {type: integer, description: 'The number of further tags that get only a remark, because the moved tag is latest, and their base still has another tag.'}
        deleted_bases: {type: integer, description: The number of the tag's earlier images that are deleted. What is built on them is unknown.}
        history_full: {type: boolean, description: 'The tag''s history has reached its limit, so still earlier images may be forgotten.'}
        pending: {type: boolean, description: 'The search index lacks repositories, or the tag''s last move.'}
      type: object
      required: [repositories, count, remarks, deleted_bases]
      description: The tagged images whose own pages warn that a certain tag has moved on from their base. It is incomplete unless deleted_bases is 0 and the flags are false.
    Receipt:
      properties:
        environment: {$ref: '#/components/schemas/Environment'}
        others: {type: integer, description: The number of references of other registries.}
        other_hosts: {items: {type: string}, type: array}
        denied: {items: {type: string}, type: array, description: The references for which the reporter lacks the permission.}
        missing: {items: {$ref: '#/components/schemas/MissingImage'}, type: array}
      type: object
      required: [environment, others, other_hosts, denied, missing]
      description: The outcome of a report.
    Recovery:
      properties:
        time: {type: string, format: date-time, description: When the recovery finished.}
        snapshot: {type: string}
        taken: {type: string, format: date-time, description: The time of the snapshot.}
        problems: {items: {$ref: '#/components/schemas/BucketProblem'}, type: array, description: The first images that were left out.}
        problem_count: {type: integer}
        unclean: {type: boolean, description: Whether the previous registry is known not to have stopped in order.}
      type: object
      required: [time, snapshot, taken, problem_count]
      description: A restore from the bucket that a registry ran by itself when it started empty.
    Refusals:
      properties:
        images: {items: {$ref: '#/components/schemas/RefusedImage'}, type: array}
        read: {type: string, format: date-time, description: When the images were checked.}
        notices: {items: {type: string}, type: array}
      type: object
      required: [images]
      description: The images that were pulled in the last 30 days, and violate a pull rule now or within 14 days.
    RefusedImage:
      properties:
        repository: {type: string}
        digest: {type: string}
        tags: {items: {type: string}, type: array}
        pulled: {type: string, format: date-time, description: 'The last pull, refused or not. It may be recorded up to a day too early.'}
        violations: {items: {$ref: '#/components/schemas/Violation'}, type: array}
        environments: {items: {type: string}, type: array, description: The environments in which the image runs.}
      type: object
      required: [repository, digest, pulled, violations]
      description: An image with its violations, the most severe first.
    RegistryWideBlock:
      properties:
        digest: {type: string}
        built_on: {type: boolean, description: 'The entry covers the images that are built on the digest, instead of that image and its copies.'}
        reason: {type: string}
        by: {type: string}
        since: {type: string, format: date-time}
        layers: {type: integer, description: 'For a block of layers, their number. The digest is then that of the first layer.'}
        incomplete: {type: boolean, description: The command that added the block could not cover everything. A preview of the block says why.}
      type: object
      required: [digest, reason, since]
      description: A registry-wide block.
    Release:
      properties:
        environment: {type: string}
        images: {type: integer, description: The number of affected tags and digests.}
      type: object
      required: [environment, images]
      description: The response to a request that releases images from protection, either by confirming that they no longer run (Confirm) or by removing their environment (Remove).
    ReleasedImage:
      properties:
        image: {type: string, description: 'REPOSITORY:TAG.'}
        digest: {type: string}
        downloading: {type: boolean, description: 'The image is released, but its download has not finished yet.'}
      type: object
      required: [image, digest]
      description: An image whose delay was ended.
    Removals:
      properties:
        images: {items: {$ref: '#/components/schemas/ImageRemoval'}, type: array, description: 'The requested images in order, up to the error that has stopped the removal.'}
        running_unknown: {type: boolean, description: The lists of running images are unreadable.}
        needs_yes: {type: boolean, description: 'An image may be running, so the removal needs yes, and this is only its preview.'}
      type: object
      required: [images]
      description: The outcome of removing images.
    RemoveAccountRequest:
      properties:
        name: {type: string, minLength: 1, description: 'The name of an account, or ISSUER:NAME.'}
        keep_tokens: {type: boolean, description: Keep the robots' tokens that the user has created or last rotated.}
        dry_run: {type: boolean, description: Only return the warnings.}
      additionalProperties: false
      type: object
      required: [name]
    RemoveBlockRequest:
      properties:
        image: {type: string, minLength: 1, description: 'DIGEST, REPOSITORY:TAG, or REPOSITORY@DIGEST.'}
        built_on: {type: boolean, description: Also lift the block of the images that are built on it.}
        only_built_on: {type: boolean, description: 'Lift only the block of the images that are built on it, and keep that of the image.'}
      additionalProperties: false
      type: object
      required: [image]
    RemoveImagesRequest:
      properties:
        image: {$ref: '#/components/schemas/Strings', description: 'REPOSITORY:TAG or REPOSITORY@DIGEST.'}
        dry_run: {type: boolean}
        yes: {type: boolean, description: Also remove running images.}
      additionalProperties: false
      type: object
      required: [image]
    RemoveMemberRequest:
      properties:
        team: {type: string, minLength: 1}
        member: {type: string, minLength: 1}
        keep_tokens: {type: boolean, description: Keep the robots' tokens that the user has created or last rotated.}
        dry_run: {type: boolean, description: Only return the warnings.}
      additionalProperties: false
      type: object
      required: [member, team]
    RemoveRepositoryRequest:
      properties:
        repository: {type: string, minLength: 1}
        dry_run: {type: boolean}
        yes: {type: boolean, description: Also remove running images.}
      additionalProperties: false
      type: object
      required: [repository]
    RemoveTeamRequest:
      properties:
        team: {type: string, minLength: 1}
      additionalProperties: false
      type: object
      required: [team]
    RemovedItem:
      properties:
        tag: {type: string, description: Absent for a manifest.}
        digest: {type: string}
        media_type: {type: string}
        subject: {type: string}
        size: {type: integer, description: 'The size of the manifest itself, in bytes.'}
      type: object
      required: [digest]
      description: A tag or a manifest of a removed repository.
    RemovedRepository:
      properties:
        dry_run: {type: boolean}
        repository: {type: string}
        complete: {type: boolean}
        manifests: {type: integer}
        tags: {type: integer}
        until: {type: string, format: date-time, description: The end of the restore period.}
        items: {items: {$ref: '#/components/schemas/RemovedItem'}, type: array, description: Only in a dry run.}
        running: {items: {type: string}, type: array, description: The environments that run any of its images.}
        running_unknown: {type: boolean, description: The lists of running images are unreadable.}
        needs_yes: {type: boolean, description: 'An image may be running, so the removal needs yes.'}
      type: object
      required: [dry_run, repository, complete, manifests, tags]
      description: The outcome of removing a repository.
    Replica:
      properties:
        group: {type: integer}
        state: {type: string, description: 'As in /readyz: up, backfilling, partial, full, read-only, or away.'}
      type: object
      required: [group, state]
      description: A group of nodes that holds one copy of all data.
    ReportRequest:
      properties:
        environment: {type: string, maxLength: 100, minLength: 1, description: 'Letters, digits, and the characters . _ : @ / -.'}
        images: {$ref: '#/components/schemas/Strings', description: 'Up to 20,000 references, such as registry.example.com/shop/app:1.4.'}
        hosts: {$ref: '#/components/schemas/Strings', description: Up to 100 further host names of this registry.}
        coverage: {type: string, enum: [complete, partial], description: The default is complete. The images that a partial report omits are kept until a confirmation.}
      additionalProperties: false
      type: object
      required: [environment, images]
    Repositories:
      properties:
        search: {type: string}
        namespace: {type: string, description: 'The name prefix that the list is limited to, such as "team/"; "" for all.'}
        sort: {type: string, description: 'Sort names the column. Names ascend, and all other columns descend.'}
        reverse: {type: boolean}
        total: {type: integer, description: The number of matching repositories on all pages.}
        namespaces: {items: {$ref: '#/components/schemas/Namespace'}, type: array, description: 'The name prefixes one level below the namespace, like the subdirectories of a directory.'}
        repositories: {items: {$ref: '#/components/schemas/Repository'}, type: array}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
        incomplete: {type: boolean, description: 'Some repositories have not been read yet, so sizes are missing and the order can be wrong.'}
        notices: {items: {type: string}, type: array}
      type: object
      required: [sort, total, repositories, page, pages]
      description: A page of the repositories that the user may pull.
    Repository:
      properties:
        name: {type: string}
        tags: {type: integer, description: The number of tags.}
        newest: {type: string, description: The tag that was set last.}
        bytes: {description: Null if it has not been calculated yet., type: [integer, "null"]}
        partial: {type: boolean, description: The size is a lower bound.}
        pushed: {type: string, format: date-time}
        pulled: {type: string, format: date-time, description: The day of the last pull.}
        public: {type: boolean, description: Clients can pull without a login.}
        assessment: {$ref: '#/components/schemas/Assessment', description: That of the newest tag.}
        environments: {items: {type: string}, type: array, description: The environments in which any image of the repository runs.}
        running: {$ref: '#/components/schemas/RunningSummary', description: The worst results among the images that run in these environments.}
      type: object
      required: [name, tags, bytes, pushed]
      description: A repository in a list.
    RepositoryAccess:
      properties:
        team: {type: string}
        permissions: {items: {$ref: '#/components/schemas/Permission'}, type: array}
        groups: {items: {$ref: '#/components/schemas/LocalGroup'}, type: array, description: The members of the local groups that the permissions name.}
      type: object
      required: [permissions]
      description: Who may pull, push, and delete in a repository. Only administrators and the team's leads get it.
    RepositoryPage:
      properties:
        name: {type: string}
        tags: {type: integer, description: The number of tags. The tags themselves are in images.}
        bytes: {description: Null if it has not been calculated yet., type: [integer, "null"]}
        partial: {type: boolean, description: The size is a lower bound.}
        pushed: {type: string, format: date-time}
        search: {type: string}
        matches: {type: integer, description: The number of tags that match the search.}
        images: {items: {$ref: '#/components/schemas/TagLine'}, type: array}
        sort: {type: string, description: 'Sort names the column. Names ascend, and all other columns descend.'}
        reverse: {type: boolean}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
        may_delete: {type: boolean}
        command: {type: string}
        description: {type: string, description: The description of the image that the pull command refers to. It comes from the image's annotations or labels.}
        source: {type: string, description: 'The annotation or label org.opencontainers.image.source, which can be any text.'}
        public: {type: boolean, description: Clients can pull without a login.}
        access: {$ref: '#/components/schemas/RepositoryAccess', description: 'Set for administrators, and for the leads of the repository''s team.'}
        pulls: {items: {$ref: '#/components/schemas/Day'}, type: array, description: 'The last 90 days, oldest first.'}
        notices: {items: {type: string}, type: array, description: Says what could not be read.}
      type: object
      required: [name, tags, bytes, pushed, matches, images, sort, page, pages, may_delete]
      description: A repository with a page of its tags.
    ResolvedName:
      properties:
        repository: {type: string, description: The name that the other methods expect.}
        mirrored: {type: boolean}
        has_quota: {type: boolean, description: A quota limits its bytes.}
        free_denied: {type: string, description: 'Why this login may not free the space of deleted images, if it may not.'}
      type: object
      required: [repository, mirrored, has_quota]
      description: How the configuration treats a repository, which need not exist.
    Restoration:
      properties:
        dry_run: {type: boolean}
        reference: {type: string}
        manifests: {items: {type: string}, type: array, description: 'Restored manifests, including children and referrers.'}
        tags: {items: {type: string}, type: array, description: Restored tags.}
        digest: {type: string, description: The image that the tag now points to.}
        previous: {type: string, description: The image from which the tag has moved back.}
        until: {format: date-time, description: 'The time at which the first of the restored manifests would have become impossible to restore, had it stayed deleted.', type: [string, "null"]}
        may_expire: {items: {type: string}, type: array, description: The restored tags that a retention rule matches.}
        blocked: {items: {type: string}, type: array, description: 'The manifests of a repository that were skipped, because they are blocked.'}
      type: object
      required: [dry_run, reference, manifests, tags, until]
      description: What "undelete" reports in JSON.
    RestoreImageRequest:
      properties:
        image: {type: string, minLength: 1, description: 'REPOSITORY[:TAG][@DIGEST].'}
        dry_run: {type: boolean}
      additionalProperties: false
      type: object
      required: [image]
    RestoreResult:
      properties:
        repository: {type: string}
        tags: {items: {type: string}, type: array}
        digests: {items: {type: string}, type: array, description: 'The restored manifests, including platforms and attachments.'}
        skipped: {items: {type: string}, type: array, description: 'The selected tags that were not restored, because they exist.'}
        blocked: {items: {type: string}, type: array, description: 'The manifests of a repository that were skipped, because they are blocked.'}
        previous: {type: string, description: The image that a moved tag pointed to before.}
      type: object
      required: [repository, tags, digests]
      description: The outcome of an undelete.
    RetentionPreview:
      properties:
        namespace: {type: string, description: What the patterns of repositories are relative to.}
        rules: {items: {$ref: '#/components/schemas/RetentionRule'}, type: array}
        starts: {type: string, format: date-time}
        count: {type: integer, description: The number of tags that would be deleted.}
        kept_count: {type: integer, description: 'How many of these a rule of the configuration applies to, and would keep.'}
        tags: {items: {$ref: '#/components/schemas/ExpiringTag'}, type: array, description: 'Up to 1,000 tags with kept, and then up to 1,000 others.'}
        save: {$ref: '#/components/schemas/SaveRetentionRequest', description: Saves these rules.}
        followed: {items: {type: string}, type: array, description: 'The repositories that the rules match, but skip until a promotion.'}
        replaced: {$ref: '#/components/schemas/RetentionRule', description: 'The saved rule that has the name of the new one, if any.'}
        warnings: {items: {type: string}, type: array, description: 'The limits that the replaced rule has, and the new one lacks.'}
        forecast: {$ref: '#/components/schemas/Outlook', description: 'The further tags that the rules will delete later, if nobody pushes or pulls. It lists up to 1,000.'}
      type: object
      required: [namespace, rules, starts, count, kept_count, tags, save]
      description: What a team's rules would delete when they start, if nothing changed until then.
    RetentionRule:
      properties:
        name: {type: string}
        repositories: {items: {type: string}, type: array, description: Patterns relative to the team's namespace. The default is all.}
        tags: {items: {type: string}, type: array}
        except: {items: {type: string}, type: array}
        newest: {type: integer}
        pushed: {type: string, description: 'A period, such as 30d.'}
        pulled: {type: string}
      type: object
      required: [name, tags]
      description: A team's rule, which deletes the matching tags unless newest, pushed, or pulled keeps them.
    RevokeTokenRequest:
      properties:
        id: {type: string, minLength: 1, description: 'The ID of the token. In a rotation, that is the old token.'}
      additionalProperties: false
      type: object
      required: [id]
    RevokedToken:
      properties:
        id: {type: string}
      type: object
      required: [id]
      description: A revoked token.
    RotateTokenRequest:
      properties:
        id: {type: string, minLength: 1, description: 'The ID of the token. In a rotation, that is the old token.'}
      additionalProperties: false
      type: object
      required: [id]
    RuleException:
      properties:
        rule: {type: string}
        until: {type: string, format: date-time}
        by: {type: string, description: The approver. Absent for an exception in the configuration file.}
        reason: {type: string, description: The approver's reason.}
      type: object
      required: [rule, until]
      description: A current exception of a pull rule. Other rules may still refuse the image.
    RunningSummary:
      properties:
        scan: {$ref: '#/components/schemas/ScanStatus', description: Scan combines the scans of the images like those of an index. It is nil if the registry has never scanned any image.}
        verdict: {type: string, description: Set if an image violates a pull rule.}
        unknown: {type: integer, description: 'The number of tags and digests that are missing or unreadable, or come after the first 50.'}
      type: object
      description: The worst of the running images of a repository.
    SaveRetentionRequest:
      properties:
        team: {type: string, minLength: 1}
        rules: {type: string, minLength: 1, description: A JSON array of RetentionRule.}
        version: {type: string, minLength: 1, description: 'The version of the current rules, if there are any. Another version gets 409.'}
      additionalProperties: false
      type: object
      required: [rules, team]
    ScanReport:
      properties:
        scanner: {type: string, minLength: 1, description: The scanner's name and version.}
        database: {format: date-time, description: When the scanner's database was built., type: [string, "null"]}
        packages: {items: {$ref: '#/components/schemas/ScannedPackage'}, type: array, maxItems: 50000, description: 'All packages, including those without findings.'}
        findings: {items: {$ref: '#/components/schemas/ScannedFinding'}, type: array, maxItems: 50000}
        system: {$ref: '#/components/schemas/System', description: Absent if the scanner does not tell.}
        vex: {maxLength: 100, description: A fingerprint of the VEX documents that the scanner has applied., type: [string, "null"]}
        suppressed: {maximum: 50000, minimum: 0, description: The number of findings that those documents have removed., type: [integer, "null"]}
      additionalProperties: false
      type: object
      required: [scanner, packages, findings]
      description: The result of a scan. Texts are truncated to 500 bytes.
    ScanStatus:
      properties:
        state: {type: string, enum: [no_findings, no_packages, system_not_checked, findings, not_scanned, failed]}
        findings: {$ref: '#/components/schemas/FindingCounts', description: 'Findings counts the findings of the last successful scan by severity, even if a later scan failed. For an index, the count for each severity is the maximum over the index''s platforms.'}
        system: {$ref: '#/components/schemas/System', description: 'For an index, the system with the worst support. Absent if the scanner did not tell.'}
        scanned: {type: string, format: date-time, description: The time of the last successful scan. A failed scan keeps its results.}
        scanner: {type: string}
        database: {type: string, format: date-time, description: When the scanner's database was built.}
        packages: {type: integer}
        fixable: {type: integer}
        suppressed: {type: integer, description: The number of findings that the operator's VEX documents have removed.}
        failed: {type: string, format: date-time}
        failure: {type: string, description: Why the last scan failed.}
      type: object
      required: [state, findings]
      description: The scan status of an image. It is absent for artifacts, and before the registry's first scan. For several platforms, it has only the worst state and system, and the highest count at each level.
    ScannedFinding:
      properties:
        id: {type: string, maxLength: 100, minLength: 1, description: 'The vulnerability''s CVE if it has exactly one, or else the advisory''s name.'}
        aliases: {items: {type: string, maxLength: 100, minLength: 1}, maxItems: 1000, description: 'The other names of the vulnerability, such as GHSA-jfh8-c2jp-5v3q.', type: [array, "null"]}
        severity: {type: string, enum: [critical, high, medium, low, unknown]}
        package: {type: string, minLength: 1}
        version: {type: [string, "null"]}
        fix: {description: The versions that fix the vulnerability., type: [string, "null"]}
      additionalProperties: false
      type: object
      required: [id, severity, package]
      description: A Finding as a scanner sends it.
    ScannedPackage:
      properties:
        name: {type: string, minLength: 1}
        version: {type: [string, "null"]}
        type: {description: 'The type of its package URL, such as deb or npm.', type: [string, "null"]}
        source_package: {description: The source package from which a distribution has built it., type: [string, "null"]}
        source_version: {description: The version of the source package., type: [string, "null"]}
      additionalProperties: false
      type: object
      required: [name]
      description: A package that a scanner has recognized.
    SearchCoverage:
      properties:
        images: {type: integer, description: The number of platform images.}
        with_packages: {type: integer, description: The images with a complete package list.}
        scanned: {type: integer, description: The images whose findings were searched.}
        unchecked_systems: {type: integer, description: The scanned images whose system packages were not checked.}
        oldest_scan: {type: string, format: date-time, description: The time of the oldest result among the scanned images. That result cannot include vulnerabilities that were published later.}
        omitted: {type: integer, description: The images that did not fit into the index.}
        pending_repositories: {type: integer, description: The repositories that are not indexed yet.}
      type: object
      required: [images, with_packages, scanned, omitted, pending_repositories]
      description: How much was searched. The results are incomplete unless omitted and pending_repositories are 0.
    SearchHit:
      properties:
        repository: {type: string}
        digest: {type: string}
        tags: {items: {type: string}, type: array, description: Up to 10 tags of the manifest and of the indexes that list it.}
        more_tags: {type: boolean}
        platform: {type: string, description: Empty unless an index lists the manifest.}
        pushed: {type: string, format: date-time}
        has_layer: {type: boolean, description: One of the image's layers matches a digest.}
        matches: {items: {$ref: '#/components/schemas/SearchMatch'}, type: array, description: Up to 10 packages and findings.}
        more_matches: {type: boolean}
        blocked: {type: boolean, description: A block refuses the manifest.}
        pulled: {type: string, format: date-time, description: 'The last pull of the manifest, of one of its platforms, or of an index that lists it, up to a day too early. A refused pull counts too. Absent if no pull was recorded.'}
        environments: {items: {type: string}, type: array, description: The environments in which the manifest runs. Only a viewer with a login gets them.}
        assessment: {$ref: '#/components/schemas/Assessment', description: 'That of the first tag, or else that of the digest.'}
      type: object
      required: [repository, digest, pushed]
      description: A manifest whose tag, digest, package, or finding matches.
    SearchMatch:
      properties:
        package: {type: string}
        version: {type: string}
        type: {type: string}
        source_package: {type: string, description: The source package from which a distribution has built the package.}
        vulnerability: {type: string}
        severity: {type: string}
        fix: {type: string}
        source: {type: string, enum: [scan, sbom], description: Where the match was found.}
      type: object
      required: [package, source]
      description: A package, or a vulnerability in a package.
    SearchPage:
      properties:
        search: {type: string}
        interpretation: {type: string, description: 'How the text was read, for people. The wording can change.'}
        repositories: {items: {type: string}, type: array, description: Up to 100 repositories whose names match.}
        repository_count: {type: integer}
        hits: {items: {$ref: '#/components/schemas/SearchHit'}, type: array, description: 'The hits, each with its assessment.'}
        hit_count: {type: integer, description: The number of hits on all pages.}
        coverage: {$ref: '#/components/schemas/SearchCoverage'}
        notices: {items: {type: string}, type: array}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
      type: object
      required: [search, interpretation, repositories, repository_count, hits, hit_count, coverage, page, pages]
      description: A page of search results from the repositories that the user may pull.
    Session:
      properties:
        signed_in: {type: boolean}
      type: object
      required: [signed_in]
      description: The state of the session cookie.
    SetGroupsRequest:
      properties:
        name: {type: string, minLength: 1, description: The name of the account.}
        groups: {$ref: '#/components/schemas/Strings', description: Groups from auth.accounts.groups. The default is none.}
      additionalProperties: false
      type: object
      required: [name]
    SignInRequest:
      properties:
        name: {type: string, minLength: 1, description: The user.}
        password: {type: string, minLength: 1, description: The password.}
      additionalProperties: false
      type: object
      required: [name, password]
    SignOutRequest:
      additionalProperties: false
      type: object
    Signature:
      properties:
        identity: {type: string, description: 'The subject of the signing certificate. Like the issuer, it is empty for a signature with a bare key.'}
        issuer: {type: string}
        verified: {type: string, description: The file of the key or CA that verified it. Absent if it is not verified.}
        signer: {type: string, description: The name that pull rules use for that file.}
        problem: {type: string, description: Why it is not verified.}
      type: object
      description: The verdict on a signature.
    SpaceLine:
      properties:
        name: {type: string}
        repositories: {type: integer, description: The number of repositories in a namespace.}
        bytes: {type: integer}
        untagged: {type: integer, description: The bytes that only untagged images use.}
        untagged_images: {type: integer}
        unique: {type: integer, description: 'The bytes that it shares with no other entry that the user may pull, or -1 if that is unknown.'}
      type: object
      required: [name, bytes, unique]
      description: The size of a repository or a namespace.
    SpacePage:
      properties:
        read: {type: string, format: date-time, description: When the sizes were calculated. Absent while the first calculation runs.}
        total: {$ref: '#/components/schemas/SpaceTotal', description: The usage of the entire registry. Data that several repositories share is counted once. Only administrators see this field.}
        disk: {$ref: '#/components/schemas/DiskUsage', description: What fills the disk. Only administrators see this field.}
        quotas: {items: {$ref: '#/components/schemas/Quota'}, type: array, description: 'The quotas of the repositories that the user may push to, fullest first.'}
        more_quotas: {type: integer}
        namespaces: {items: {$ref: '#/components/schemas/SpaceLine'}, type: array, description: 'The size of each namespace, largest first. A namespace is the first component of a repository name. Data that the repositories of a namespace share counts once.'}
        repositories: {items: {$ref: '#/components/schemas/SpaceLine'}, type: array, description: 'The largest repositories, largest first.'}
        teams: {items: {$ref: '#/components/schemas/SpaceLine'}, type: array, description: 'The largest teams that the user may see, largest first.'}
        budgets: {items: {$ref: '#/components/schemas/Budget'}, type: array, description: Only administrators get them.}
        expiring: {items: {$ref: '#/components/schemas/Expired'}, type: array, description: The images that retention rules delete next.}
        more_expiring: {type: integer}
        forecast: {$ref: '#/components/schemas/Outlook', description: 'The further images that retention will delete if nobody pushes or pulls, earliest first.'}
        notices: {items: {type: string}, type: array, description: Says what was cut or could not be read.}
      type: object
      required: [namespaces, repositories]
      description: The page that shows how much storage space the repositories use. Sizes are per replica.
    SpaceReport:
      properties:
        repositories: {items: {$ref: '#/components/schemas/MeasuredSpace'}, type: array}
        total: {$ref: '#/components/schemas/MeasuredSpace'}
        estimated: {type: boolean, description: 'Whether the total includes an estimate, which an exact query rules out.'}
        garbage: {$ref: '#/components/schemas/Garbage', description: The data that will be removed. It is absent if "du" is limited to some repositories.}
        free_by: {type: string, format: date-time, description: The time by which the space of all deleted or unused data will be free. It is absent if there is no such data.}
        unfinished_uploads: {items: {$ref: '#/components/schemas/UnfinishedUpload'}, type: array, description: 'The uploads that clients can still continue, oldest first. It is absent if "du" is limited to some repositories.'}
        more_unfinished_uploads: {type: integer, description: The number of uploads that the list omits.}
        mirrored: {$ref: '#/components/schemas/MirroredSpace', description: 'The images that are cached from other registries. It is absent if there are no such images, or if "du" is limited to some repositories.'}
        evicted: {$ref: '#/components/schemas/EvictedSpace', description: 'The blobs that are only in the bucket, and is absent if there are none. These blobs also count towards all other sizes in this report.'}
        audit_trail: {type: integer, description: The bytes of the audit trail on the machine that answers.}
        quotas: {items: {$ref: '#/components/schemas/QuotaUsage'}, type: array, description: 'The quotas that apply to the listed repositories, the fullest first.'}
        incomplete: {type: boolean, description: Damage may hide images. It is set only with the parameter partial.}
      type: object
      required: [repositories, total]
      description: The JSON output of "du".
    SpaceTotal:
      properties:
        bytes: {type: integer}
        unused: {type: integer, description: The bytes that no image uses.}
        untagged: {type: integer, description: The bytes that only untagged images use.}
        untagged_images: {type: integer}
        free_by: {type: string, format: date-time, description: When garbage collection will have freed the unused bytes.}
        mirrored: {type: integer, description: The bytes in the pull-through cache.}
        mirror_space: {type: integer, description: The limit of the cache in bytes.}
        evicted: {type: integer, description: The approximate part of bytes that is only in the bucket.}
        audit_trail: {type: integer, description: The bytes of the audit trail on the machine that answers.}
      type: object
      required: [bytes, unused, free_by]
      description: The size of the whole registry. Only administrators get it.
    Status:
      properties:
        verdict: {type: string, description: 'One of ok, warning, and critical.'}
        problems: {items: {$ref: '#/components/schemas/StatusProblem'}, type: array}
        notices: {items: {$ref: '#/components/schemas/StatusProblem'}, type: array, description: Conditions that may be deliberate or transient. They do not affect the verdict.}
        machines: {items: {$ref: '#/components/schemas/StatusMachine'}, type: array}
      type: object
      required: [verdict, problems, notices, machines]
      description: The problems of the registry.
    StatusMachine:
      properties:
        name: {type: string, description: It is absent without a cluster.}
        version: {type: string, description: It is absent if the machine has not reported its version.}
      type: object
      description: A machine that the status covers.
    StatusProblem:
      properties:
        code: {type: string, description: A stable name. Later versions add codes.}
        severity: {type: string, description: 'Either warning or critical, or notice in the list of notices.'}
        machines: {items: {type: string}, type: array, description: The machines of a cluster that have reported the problem.}
        cause: {type: string}
        remedy: {type: string}
        id: {type: string, description: The argument for the command dismiss. It is absent if the problem cannot be dismissed.}
      type: object
      required: [code, severity, cause, remedy]
      description: Something that an operator should fix.
    Step:
      properties:
        from: {$ref: '#/components/schemas/Layer'}
        to: {$ref: '#/components/schemas/Layer'}
        change: {type: string, description: 'same, moved (the same layer in another order), changed, added, or removed.'}
      type: object
      required: [change]
      description: A build step of one or both images. A step without a layer has an empty digest.
    System:
      properties:
        name: {description: 'The system''s ID and version, such as "debian 12". Absent if the image names no system.', type: [string, "null"]}
        support: {type: string, enum: [no_warning, ended, unchecked, unsupported], description: 'With no_warning, the scanner has not objected, which does not prove that it has advisories for the system. With ended, the system gets no more fixes. With unchecked and unsupported, the system''s packages were not checked, and the latter is the scanner''s own verdict.'}
      additionalProperties: false
      type: object
      required: [support]
      description: An image's operating system, and what the scanner says about it.
    TagLine:
      properties:
        tag: {type: string}
        digest: {type: string}
        kind: {type: string, description: 'Such as "image", "Helm chart", or "SBOM".'}
        platforms: {items: {type: string}, type: array}
        bytes: {type: integer}
        immutable: {type: boolean, description: A rule protects the tag.}
        partial: {type: boolean, description: The platforms and the size cover only the first 32 entries of the index.}
        set: {type: string, format: date-time, description: When the tag was set.}
        by: {type: string, description: Who set the tag.}
        pushed: {type: string, format: date-time, description: 'The last push of the tag, ignoring any restore after a deletion.'}
        pushed_by: {type: string}
        pulled: {type: string, format: date-time, description: 'The last pull of the image or of one of its platforms, up to a day too early. Absent if no pull was recorded.'}
        signed: {type: boolean, description: A signature is attached. It may be invalid.}
        verified: {type: boolean, description: A trusted key or CA verifies a signature.}
        unchecked: {type: boolean, description: 'No signature is verified, but some were not checked, for example because there are too many.'}
        scan: {$ref: '#/components/schemas/ScanStatus', description: 'The combined scan status of all platforms of the image. It is absent for an artifact, and if the registry has never scanned any image.'}
        verdict: {type: string, enum: [accepted, refused, undecided, upcoming, reported], description: The status of the first violation. Absent if the repository has no pull rules.}
        violations: {items: {$ref: '#/components/schemas/Violation'}, type: array, description: The pull rules that the image violates now or will violate soon. It is computed for a client that is not exempt from the rules.}
        environments: {items: {type: string}, type: array, description: The environments in which the image runs.}
        block: {$ref: '#/components/schemas/BlockNotice', description: The block that covers the image.}
      type: object
      required: [tag, digest, kind, bytes, set, pushed]
      description: A tag in a list.
    TagVersion:
      properties:
        digest: {type: string, description: Absent if the tag was deleted.}
        set: {type: string, format: date-time}
        by: {type: string}
        until: {type: string, format: date-time, description: The end of the restore period.}
        current: {type: boolean}
        restorable: {type: boolean}
        other_tags: {items: {type: string}, type: array, description: 'The other tags of the image, versions first.'}
        more_tags: {type: boolean, description: The image may have further tags.}
      type: object
      required: [set]
      description: An entry in the history of a tag.
    Task:
      properties:
        name: {type: string}
        target: {type: string, description: 'The endpoint or source, if the task runs once for each.'}
        successes: {type: integer}
        failures: {type: integer}
        last_success: {type: string, format: date-time}
        failing_since: {type: string, format: date-time, description: Absent unless the task is failing.}
        error: {type: string, description: The cause of the latest failure. Absent unless the task is failing.}
      type: object
      required: [name, successes, failures]
      description: The attempts of a background task since the responding process started.
    Team:
      properties:
        name: {type: string}
        namespace: {type: string}
        suspended: {type: boolean, description: 'The team grants nothing, because policy.teams has changed.'}
        members: {items: {$ref: '#/components/schemas/TeamMember'}, type: array}
        robots: {items: {$ref: '#/components/schemas/TeamMember'}, type: array, description: Only the team's own robots.}
        bytes: {type: integer, description: The size of the team's repositories as last calculated. Absent while it is unknown.}
      type: object
      required: [name, namespace, members, robots]
      description: A team with its members and its own robots.
    TeamActivity:
      properties:
        machine: {type: string, description: The machine that has answered.}
        events: {items: {$ref: '#/components/schemas/TeamEvent'}, type: array, description: Newest first.}
        notices: {items: {type: string}, type: array}
        coverage: {$ref: '#/components/schemas/Coverage'}
      type: object
      required: [machine, events, coverage]
      description: The newest successful actions in a team, up to 100, except for scans.
    TeamChange:
      properties:
        action: {type: string, enum: [create, add, promote, demote, remove]}
        team: {type: string}
        member: {type: string}
        role: {type: string, description: The role after the change.}
        previous: {type: string, description: The role before the change.}
      type: object
      required: [action, team]
      description: TeamChange creates a team, or changes one of its members or robots.
    TeamEvent:
      properties:
        time: {type: string, format: date-time}
        action: {type: string}
        user: {type: string}
        repository: {type: string}
        tags: {items: {type: string}, type: array}
        digest: {type: string}
        member: {type: string, description: The affected member or robot.}
        role: {type: string}
        name: {type: string, description: The affected immutability rule or webhook.}
        loss: {type: string, description: 'How many events the webhook has lost, and why.'}
        from: {type: string, description: 'The repository from which a push was copied, if the user may pull there.'}
      type: object
      required: [time, action]
      description: The part of an audit record that the leads of a team may see.
    TeamGrant:
      properties:
        rule: {type: string}
        repositories: {items: {type: string}, type: array, description: The rule's patterns within the namespace.}
        actions: {items: {type: string}, type: array}
        clients: {items: {type: string}, type: array, description: 'The users, groups, and robots. Only those who may manage the team get them.'}
      type: object
      required: [rule, repositories, actions]
      description: What a rule of the configuration permits named clients in a team's namespace.
    TeamImmutable:
      properties:
        team: {type: string}
        namespace: {type: string, description: What the patterns of repositories are relative to.}
        rules: {items: {$ref: '#/components/schemas/ImmutableRule'}, type: array}
        closed: {type: string, description: Why the team cannot add rules.}
      type: object
      required: [team, namespace, rules]
      description: A team's own immutability rules.
    TeamItemRequest:
      properties:
        team: {type: string, minLength: 1}
        name: {type: string, minLength: 1, description: The name or the ID.}
      additionalProperties: false
      type: object
      required: [name, team]
    TeamList:
      properties:
        teams: {items: {$ref: '#/components/schemas/Team'}, type: array}
        prefix: {type: string}
        filter: {type: string}
        offered: {items: {type: string}, type: array, description: The namespaces outside the prefix that have no team yet. Only administrators get them.}
        notices: {items: {type: string}, type: array}
      type: object
      required: [teams, prefix]
      description: The teams that the viewer may see.
    TeamMember:
      properties:
        name: {type: string}
        role: {type: string, enum: [reader, developer, lead]}
        inactive: {type: string, description: Why the role grants nothing.}
      type: object
      required: [name, role]
      description: A member or a robot of a team.
    TeamMembers:
      properties:
        name: {type: string}
        namespace: {type: string}
        suspended: {type: boolean, description: 'The team grants nothing, because policy.teams has changed.'}
        members: {items: {$ref: '#/components/schemas/TeamMember'}, type: array}
        robots: {items: {$ref: '#/components/schemas/TeamMember'}, type: array, description: Only the team's own robots.}
        bytes: {type: integer, description: The size of the team's repositories as last calculated. Absent while it is unknown.}
        may_manage: {type: boolean}
        tokens: {items: {$ref: '#/components/schemas/Token'}, type: array, description: 'Those of the team''s robots, if the viewer may manage them.'}
        notices: {items: {type: string}, type: array}
      type: object
      required: [name, namespace, members, robots, may_manage]
      description: A team without its repositories and its size.
    TeamPage:
      properties:
        name: {type: string}
        namespace: {type: string}
        suspended: {type: boolean, description: 'The team grants nothing, because policy.teams has changed.'}
        members: {items: {$ref: '#/components/schemas/TeamMember'}, type: array}
        robots: {items: {$ref: '#/components/schemas/TeamMember'}, type: array, description: Only the team's own robots.}
        bytes: {type: integer, description: The size of the team's repositories as last calculated. Absent while it is unknown.}
        may_manage: {type: boolean}
        tokens: {items: {$ref: '#/components/schemas/Token'}, type: array, description: 'Those of the team''s robots, if the viewer may manage them.'}
        notices: {items: {type: string}, type: array}
        repositories: {items: {type: string}, type: array, description: Those that the viewer may pull.}
        listing: {$ref: '#/components/schemas/Repositories', description: 'One page of the repositories, with their details.'}
        calculated: {type: string, format: date-time, description: When the field bytes was calculated.}
        quotas: {items: {$ref: '#/components/schemas/Quota'}, type: array}
        rules: {items: {$ref: '#/components/schemas/TeamRule'}, type: array}
        opened_by: {items: {type: string}, type: array, description: The rules that give access to users outside the team.}
        granted_by: {items: {$ref: '#/components/schemas/TeamGrant'}, type: array, description: 'What the configuration permits named users, groups, and robots, even if they are not members.'}
        activity: {$ref: '#/components/schemas/TeamActivity', description: 'Nil unless the team is active, and the viewer may manage it. It is only in the JSON, because a browser has a tab for it.'}
      type: object
      required: [name, namespace, members, robots, may_manage, repositories, listing]
      description: A team with its repositories.
    TeamPlan:
      properties:
        changes: {items: {$ref: '#/components/schemas/TeamChange'}, type: array, description: The changes in the order in which they must be made. It is empty if the file has mistakes.}
        problems: {items: {type: string}, type: array, description: 'What the changes leave unresolved: inactive members, suspended teams, and robots that stay.'}
        omitted: {items: {type: string}, type: array, description: 'The teams that the file omits, among those that the user may see. No change concerns them.'}
        warnings: {items: {type: string}, type: array, description: 'The warnings that the changes cause, such as the tokens that the removal of a lead revokes.'}
        mistakes: {items: {$ref: '#/components/schemas/FileMistake'}, type: array, description: The reasons why the file cannot be applied.}
      type: object
      required: [changes]
      description: What would make the teams of a registry match a file.
    TeamRetention:
      properties:
        team: {type: string}
        namespace: {type: string, description: What the patterns of repositories are relative to.}
        rules: {items: {$ref: '#/components/schemas/RetentionRule'}, type: array}
        version: {type: string}
        by: {type: string, description: The user who saved the rules.}
        starts: {type: string, format: date-time}
        stopped: {type: string, description: Why the team's rules delete nothing.}
      type: object
      required: [team, namespace, rules]
      description: A team's own retention rules.
    TeamRule:
      properties:
        kind: {type: string, description: 'It is immutable, retention, pull, or quota.'}
        name: {type: string}
        repositories: {items: {type: string}, type: array, description: Patterns within the team's namespace.}
        effect: {type: string, description: Sentences for people.}
      type: object
      required: [kind, name, repositories, effect]
      description: A rule of the configuration, as far as it applies to a team.
    TeamWebhooks:
      properties:
        team: {type: string}
        namespace: {type: string, description: What the patterns of repositories are relative to.}
        webhooks: {items: {$ref: '#/components/schemas/Webhook'}, type: array}
        origins: {items: {type: string}, type: array, description: The addresses that the configuration allows.}
        closed: {type: string, description: Why the team cannot add webhooks.}
        deliveries: {items: {$ref: '#/components/schemas/Delivery'}, type: array, description: 'This machine''s latest attempts, newest first.'}
        machine: {type: string}
      type: object
      required: [team, namespace, webhooks, origins, deliveries]
      description: A team's webhooks.
    Token:
      properties:
        id: {type: string}
        name: {type: string, description: Such as "laptop".}
        for: {type: string, description: The user or robot that owns it.}
        repositories: {items: {type: string}, type: array, description: Absent if there is no restriction.}
        actions: {items: {type: string}, type: array, description: Absent if there is no restriction.}
        created: {type: string, format: date-time}
        by: {type: string, description: The user who created it.}
        expires: {type: string, format: date-time}
        used: {type: string, format: date-time, description: The day of its last use.}
        ended: {type: boolean, description: It is no longer valid. It is absent from a new token.}
        expires_soon: {type: boolean, description: It expires within 14 days.}
        warnings: {items: {type: string}, type: array, description: Says where it does not agree with the access rules.}
      type: object
      required: [id, for]
      description: A token, without its secret.
    UndeleteRequest:
      properties:
        repository: {type: string, minLength: 1, description: The repository.}
        tag: {$ref: '#/components/schemas/Strings', description: Deleted tags to restore with their images. TAG@DIGEST selects the image from the tag's history.}
        digest: {$ref: '#/components/schemas/Strings', description: Deleted images to restore with their tags.}
        version: {type: string, minLength: 1, description: Moves one tag to this digest from its history.}
        now: {type: string, minLength: 1, description: 'With version, the digest that the tag must have now.'}
      additionalProperties: false
      type: object
      required: [repository]
    UnfinishedUpload:
      properties:
        repository: {type: string}
        id: {type: string}
        bytes: {type: integer}
        changed: {type: string, format: date-time, description: When it last received data.}
        expires: {type: string, format: date-time, description: When the upload expires unless it receives more data.}
      type: object
      required: [repository, id, bytes, changed, expires]
      description: An upload that a client can resume.
    UntaggedAmount:
      properties:
        images: {type: integer}
        bytes: {type: integer, description: The bytes that no other image of the repository uses.}
      type: object
      required: [images, bytes]
      description: The number and size of untagged images, on all pages.
    UntaggedImage:
      properties:
        digest: {type: string}
        media_type: {type: string}
        artifact_type: {type: string}
        bytes: {type: integer, description: Includes the parts and shared layers.}
        pushed: {type: string, format: date-time}
        pushed_by: {type: string}
        former_tag: {type: string, description: 'The tag with which it was last pushed, if known.'}
        spared: {type: string, description: 'Why a cleanup keeps the image: running, recent, or referrer.'}
        parts: {items: {$ref: '#/components/schemas/UntaggedPart'}, type: array}
        tags: {items: {type: string}, type: array, description: The attached tags that a cleanup deletes with the image.}
        built_on_it: {type: integer, description: The number of visible tags whose image is built on this one. Only a server counts them.}
        blocked: {type: boolean, description: A block refuses the image.}
      type: object
      required: [digest, media_type, bytes, pushed]
      description: A manifest that has no tag, and is not a part of another.
    UntaggedPage:
      properties:
        repository: {type: string}
        digest_tagged: {type: boolean, description: Repeats the parameter.}
        images: {items: {$ref: '#/components/schemas/UntaggedImage'}, type: array, description: Newest first.}
        total: {$ref: '#/components/schemas/UntaggedAmount'}
        deletable: {$ref: '#/components/schemas/UntaggedAmount', description: The images that are not spared.}
        cleanup: {type: string, description: The ID that limits a cleanup to the images that are untagged now.}
        refused: {type: string, description: Why the repository allows no cleanup.}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
        may_delete: {type: boolean}
        bases_pending: {type: boolean, description: 'Built_on_it may be too low, because the search index is being updated.'}
      type: object
      required: [repository, images, total, deletable, cleanup, page, pages, may_delete]
      description: A page of a repository's untagged images, newest first.
    UntaggedPart:
      properties:
        digest: {type: string}
        kind: {type: string, description: Either platform or referrer.}
        name: {type: string, description: The platform or the artifact type.}
        bytes: {type: integer}
      type: object
      required: [digest, kind, bytes]
      description: A platform or a referrer of an untagged image.
    Upcoming:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        rule: {type: string}
        from: {type: string, format: date-time, description: The earliest time of the deletion.}
        bytes: {type: integer, description: The bytes that the repository then no longer needs. Other repositories may share them.}
        pulls_keep: {type: boolean, description: A pull postpones the deletion.}
        unused_import: {type: boolean, description: 'It was imported or converted, and nobody has pushed or pulled it after that day.'}
        uncertain: {type: boolean, description: 'The deletion depends on a budget, or on the overlapping rules of a team.'}
        deferred: {type: boolean, description: 'The preview lists it too, as a deferred deletion.'}
      type: object
      required: [repository, digest, rule, from, bytes]
      description: A tag or an untagged image that a retention rule will delete, unless somebody pushes or pulls.
    UrgentImages:
      properties:
        images: {items: {$ref: '#/components/schemas/DueImage'}, type: array}
        more: {type: boolean, description: True if further images follow.}
      type: object
      required: [images, more]
      description: Up to 10 images whose pulls await their first scan, the most urgent first.
    UsedImage:
      properties:
        repository: {type: string}
        digest: {type: string}
        config: {type: string, description: The digest of a runnable image's configuration.}
        is_index: {type: boolean}
        platform: {type: string, description: Empty unless an index lists the image.}
        tags: {items: {type: string}, type: array, description: Including those of its indexes.}
        indexes: {items: {$ref: '#/components/schemas/ListingIndex'}, type: array}
        deleted: {type: boolean, description: 'The manifest is deleted, but restorable.'}
        build_cache: {type: boolean}
        environments: {items: {type: string}, type: array, description: The environments that run it.}
        blocked: {type: boolean, description: A block refuses the manifest.}
      type: object
      required: [repository, digest]
      description: A manifest in one repository.
    UsedPage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string, description: 'For a deleted tag, its last image.'}
        earlier: {items: {type: string}, type: array, description: 'The other images in the tag''s history, newest first.'}
        unsearched: {items: {type: string}, type: array, description: 'The repositories that are not indexed yet, or cannot be read completely. Their images and the pulls of those images may be missing.'}
        notices: {items: {type: string}, type: array}
        copies: {items: {$ref: '#/components/schemas/UsedImage'}, type: array, description: 'The image and its platforms in every repository, and their converted or relabeled copies.'}
        descendants: {items: {$ref: '#/components/schemas/UsedImage'}, type: array, description: The images that extend a copy.}
        variants: {items: {$ref: '#/components/schemas/UsedImage'}, type: array, description: 'The images with the layers and build commands of a copy, but with other settings.'}
        environments: {items: {type: string}, type: array, description: The environments that run a copy or a descendant. Only a user with a login gets them.}
        pullers: {items: {$ref: '#/components/schemas/Puller'}, type: array, description: 'The clients that have pulled a copy or a descendant in the last 30 days, the most recent first.'}
        coverage: {$ref: '#/components/schemas/Coverage', description: Absent if the user may not see who has pulled any of these images.}
      type: object
      required: [repository, digest, copies, descendants]
      description: Where an image went, as far as the user may see. Its lists of images are sorted by repository, and include untagged images, restorable ones, and build caches.
    Violation:
      properties:
        rule: {type: string}
        status: {type: string, enum: [refused, undecided, upcoming, reported], description: 'Pulls get 403 if it is refused, and 503 if it is undecided. Otherwise they still succeed.'}
        from: {type: string, format: date-time, description: When the violation will begin. Absent if it has begun.}
        reason: {type: string, description: 'Reason explains the violation to users, in a clause such as "it is not signed by release", where "it" is the image and "release" is a signer.'}
        by_platform: {type: boolean, description: 'The image is a cached index, and the status applies only to the platforms that violate the rule.'}
        asks_upstream: {type: boolean, description: 'The cache lacks a signature. A pull asks upstream for one, and may then succeed.'}
      type: object
      required: [rule, status, reason]
      description: A reason why an image does not satisfy a pull rule, for a client that is not exempt.
    VulnerabilitiesPage:
      properties:
        severity: {type: string, description: 'The only severity in the list, or "" for all.'}
        counts: {$ref: '#/components/schemas/FindingCounts', description: 'The number of vulnerabilities at each level, regardless of the parameter severity.'}
        total: {type: integer, description: The number of vulnerabilities on all pages.}
        vulnerabilities: {items: {$ref: '#/components/schemas/Vulnerability'}, type: array}
        notices: {items: {type: string}, type: array, description: Says if the counts of running images are 0 only because the caller has no login.}
        coverage: {$ref: '#/components/schemas/SearchCoverage'}
        running: {type: integer, description: The number of platform images that run in an environment.}
        running_unscanned: {type: integer, description: The running images whose findings are unknown.}
        page: {type: integer, description: The first page is 1.}
        pages: {type: integer}
        previous: {type: string, description: The query string of the previous page.}
        next: {type: string, description: The query string of the next page.}
      type: object
      required: [counts, total, vulnerabilities, coverage, running, running_unscanned, page, pages]
      description: A page of the vulnerabilities in the repositories that the user may pull. Those of running images come first. Each part is sorted by severity, and then by whether a fix exists and by the number of images.
    Vulnerability:
      properties:
        id: {type: string}
        aliases: {items: {type: string}, type: array}
        severity: {type: string, enum: [critical, high, medium, low, unknown]}
        fixes: {items: {$ref: '#/components/schemas/VulnerabilityFix'}, type: array, description: 'Up to 10 packages, with those that have a fix first.'}
        more_fixes: {type: boolean}
        images: {type: integer, description: The number of affected platform images.}
        running: {type: integer, description: The number of those that run.}
        environments: {items: {type: string}, type: array, description: 'Environments lists, in sorted order, the environments in which the affected images run.'}
        examples: {items: {$ref: '#/components/schemas/VulnerabilityExample'}, type: array, description: Up to 10 running images.}
        repositories: {items: {type: string}, type: array, description: Up to 10 affected repositories.}
        advisory: {type: string, description: The URL of a public description.}
        repository_count: {type: integer, description: 'The number of all affected repositories, whereas their list is limited.'}
        exceptions: {items: {$ref: '#/components/schemas/VulnerabilityException'}, type: array, description: Exceptions for whole images are not listed.}
      type: object
      required: [id, severity, fixes, images, running, repositories, repository_count]
      description: The findings with one ID and one severity. An ID appears more than once if scans rate it differently.
    VulnerabilityExample:
      properties:
        repository: {type: string}
        tag: {type: string, description: A tag of the image or of its index.}
        digest: {type: string}
      type: object
      required: [repository, digest]
      description: A running platform image.
    VulnerabilityException:
      properties:
        rule: {type: string}
        until: {type: string, format: date-time}
        by: {type: string, description: The approver. Absent for an exception in the configuration file.}
        reason: {type: string, description: The approver's reason.}
        repositories: {items: {type: string}, type: array}
      type: object
      required: [rule, until, repositories]
      description: A current exception of a pull rule, with the affected repositories that it covers.
    VulnerabilityFix:
      properties:
        package: {type: string}
        fix: {type: string, description: The versions that fix the vulnerability.}
      type: object
      required: [package]
      description: An affected package.
    WaitingImage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        served: {type: string, description: The digest that clients get meanwhile.}
        since: {type: string, format: date-time, description: When this registry first saw the tag with this digest.}
        until: {type: string, format: date-time, description: When the delay ends. The image waits longer if upstream cannot confirm it then.}
        skipped: {type: boolean, description: 'Upstream has replaced the image within minlifetime, so it will not be served when the delay ends.'}
      type: object
      required: [repository, tag, digest, served, since, until]
      description: An image to which a delayed tag has moved upstream.
    WaitingImages:
      properties:
        images: {items: {$ref: '#/components/schemas/WaitingImage'}, type: array}
        notices: {items: {type: string}, type: array}
      type: object
      required: [images]
      description: The waiting images in the repositories that the client may pull. Those of a tag are adjacent, the oldest first.
    Webhook:
      properties:
        id: {type: string}
        name: {type: string}
        origin: {type: string, description: The URL without its path and query.}
        format: {type: string}
        actions: {items: {type: string}, type: array}
        repositories: {items: {type: string}, type: array}
        tags: {items: {type: string}, type: array}
        header: {type: string, description: The name of the header.}
        by: {type: string}
        added: {type: string, format: date-time}
        stopped: {type: string, description: Why the webhook sends nothing.}
        waiting: {type: integer, description: The events in this machine's queue.}
        lost: {type: integer, description: The events that this machine has dropped.}
        last: {$ref: '#/components/schemas/Delivery', description: This machine's latest attempt since its start.}
        next_attempt: {type: string, format: date-time, description: When this machine repeats a failed attempt.}
      type: object
      required: [id, name, origin, format, actions, by, added, waiting, lost]
      description: A team's webhook without its secrets.
    WholeLayers:
      properties:
        not_gzip: {type: integer, description: 'In another format, such as zstd.'}
        no_base: {type: integer, description: The follower had no similar layer.}
        dissimilar: {type: integer, description: The delta saved less than 1%.}
        failed: {type: integer, description: 'The delta failed, was declined, or got no turn.'}
      type: object
      required: [not_gzip, no_base, dissimilar, failed]
      description: The layers of at least 1 MiB that deltas have not helped with since the following process started, by the reason.
    WithdrawExceptionRequest:
      properties:
        id: {type: string, minLength: 1, description: The ID of the exception.}
      additionalProperties: false
      type: object
      required: [id]
    WithdrawnImage:
      properties:
        repository: {type: string}
        tag: {type: string}
        digest: {type: string}
        restorable_until: {type: string, format: date-time, description: Present if a refusal has removed the image.}
        platforms: {items: {type: string}, type: array, description: The platforms of a vanished tag that are cached completely.}
        protection: {type: string, enum: [listed, evicted-last], description: Absent if eviction treats the image like any other.}
      type: object
      required: [repository, digest]
      description: A cached tag that has vanished upstream, or an image that the cache has removed because upstream refuses it.
