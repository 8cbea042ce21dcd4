package images_test

import ()
