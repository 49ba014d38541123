package master

import ()
