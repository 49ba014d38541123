// Package hadoop has the formats of Hadoop that the shell and WebHDFS share: the default checksum
// of a file, and the text form of an extended attribute's value. It does no I/O.
package hadoop
