// 'readback work MODEL' overwrites and appends to three files without a sync, and keeps reading
// them back. Any call may fail, but one that succeeds must not show older bytes or an early end of
// the file. The program does one step for each line of its input, and then prints that line.
//
// 'readback recover MODEL' prints each file that has lost writes, and their number. It then repairs
// the files, and no call may fail.
//
// A file consists of records, and each word of a record holds the version that has written it. The
// file MODEL keeps its power, and has the versions of the writes that have succeeded.
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { WORDS = 125, SYNCED_RECORDS = 64, MAX_RECORDS = 4096, ROUNDS_AFTER_ERROR = 6 };
typedef uint64_t record[WORDS];

// The program writes the first file through one descriptor, and the second through a new one each
// time. For the third it alternates.
enum { KEPT, REOPENED, MIXED, FILES };
static const char *const names[FILES] = {"kept", "reopened", "mixed"};

static struct model {
	uint64_t latest; // the version of the last write that was tried
	int records[FILES];
	uint64_t versions[FILES][MAX_RECORDS];
} *model;

static int kept[FILES];         // the descriptor that stays open, or -1
static bool end_unknown[FILES]; // an append has failed, and may have taken effect
static int errors;
static record found[MAX_RECORDS];
static sigjmp_buf bus_error;

// check reports a call that has failed, and returns ok.
static bool check(bool ok, const char *call, int file) {
	if (!ok) {
		fprintf(stderr, "%s %s: %m\n", call, names[file]);
		errors++;
	}
	return ok;
}

static int open_file(int file, int flags) {
	int fd = open(names[file], flags, 0644);
	check(fd >= 0, "open", file);
	return fd;
}

// put writes a new version of record i. A descriptor with O_APPEND ignores the offset.
static bool put(int file, int fd, int i) {
	record data;
	model->latest++;
	for (int w = 0; w < WORDS; w++)
		data[w] = model->latest;
	if (!check(pwrite(fd, data, sizeof data, i * sizeof data) == sizeof data, "write", file))
		return false;
	model->versions[file][i] = model->latest;
	if (i == model->records[file])
		model->records[file]++;
	return true;
}

// put_through is put through the kept descriptor, or through a new one with these flags.
static bool put_through(int file, bool reopen, int flags, int i) {
	if (!reopen)
		return put(file, kept[file], i);
	int fd = open_file(file, flags);
	if (fd < 0)
		return false;
	bool ok = put(file, fd, i);
	return check(close(fd) == 0, "close", file) && ok;
}

// put_all writes and syncs the first n records.
static void put_all(int file, int fd, int n) {
	for (int i = 0; i < n; i++)
		put(file, fd, i);
	check(fsync(fd) == 0, "fsync", file);
}

// read_all reads a file into found. It returns the number of bytes, or -1.
static ssize_t read_all(int file, int fd) {
	ssize_t size = 0, n = 1, want = model->records[file] * sizeof(record);
	while (size < want && (n = pread(fd, (char *)found + size, want - size, size)) > 0)
		size += n;
	return check(n >= 0, "read", file) ? size : -1;
}

static void on_bus_error(int signal) { siglongjmp(bus_error, signal); }

// map_all is read_all through a mapping.
static ssize_t map_all(int file, int fd) {
	ssize_t size = model->records[file] * sizeof(record);
	void *pages = mmap(NULL, size, PROT_READ, MAP_SHARED, fd, 0);
	if (!check(pages != MAP_FAILED, "mmap", file))
		return -1;
	if (sigsetjmp(bus_error, true) != 0) {
		fprintf(stderr, "mapping of %s: Bus error\n", names[file]);
		errors++;
		munmap(pages, size);
		return -1;
	}
	memcpy(found, pages, size);
	munmap(pages, size);
	return size;
}

// has_version reports whether record i of found has at least this version. It may have a later
// one, because a write that has failed may have taken effect.
static bool has_version(int i, uint64_t version, ssize_t size) {
	if ((i + 1) * (ssize_t)sizeof(record) > size)
		return false;
	for (int w = 0; w < WORDS; w++)
		if (found[i][w] < version || found[i][w] > model->latest)
			return false;
	return true;
}

static int count_outdated(int file, ssize_t size) {
	int n = 0;
	for (int i = 0; i < model->records[file]; i++)
		n += !has_version(i, model->versions[file][i], size);
	return n;
}

// judge compares the result of read_all or map_all with the model.
static void judge(int file, const char *through, ssize_t size) {
	int n = size < 0 ? 0 : count_outdated(file, size);
	if (n > 0) {
		fprintf(stderr, "outdated read: %s, through %s, has %zd of %zu bytes, and lacks %d writes\n",
			names[file], through, size, model->records[file] * sizeof(record), n);
		errors++;
	}
}

static void read_back(int file, bool evict) {
	if (kept[file] >= 0) {
		if (evict) // The page cache would hide a loss until memory is short.
			posix_fadvise(kept[file], 0, 0, POSIX_FADV_DONTNEED);
		judge(file, "the kept descriptor", read_all(file, kept[file]));
	}
	int fd = open_file(file, O_RDONLY);
	if (fd < 0)
		return;
	if (evict)
		posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
	judge(file, "a new descriptor", read_all(file, fd));
	judge(file, "a mapping", map_all(file, fd));
	check(close(fd) == 0, "close", file);
}

static void do_round(int round) {
	for (int file = 0; file < FILES; file++) {
		bool reopen = file == REOPENED || (file == MIXED && round % 2 == 1);
		put_through(file, reopen, O_WRONLY, round * 37 % SYNCED_RECORDS);
		if (!end_unknown[file] && model->records[file] < MAX_RECORDS)
			end_unknown[file] = !put_through(file, reopen, O_WRONLY | O_APPEND, model->records[file]);
		read_back(file, round % 3 == 0);
	}
}

static void work(void) {
	memset(model, 0, sizeof *model);
	for (int file = 0; file < FILES; file++) {
		kept[file] = open_file(file, O_RDWR | O_CREAT | O_TRUNC);
		put_all(file, kept[file], SYNCED_RECORDS);
	}
	check(close(kept[REOPENED]) == 0, "close", REOPENED);
	kept[REOPENED] = -1;
	int round = 0;
	for (char line[32]; errors == 0 && fgets(line, sizeof line, stdin);) {
		do_round(round++);
		if (errors == 0)
			dprintf(STDOUT_FILENO, "%s", line);
	}
	// An error must not end the loss, because a database's other processes would go on like this.
	for (int i = 0; errors > 0 && i < ROUNDS_AFTER_ERROR; i++)
		do_round(round++);
}

static void recover(int file) {
	int fd = open_file(file, O_RDWR);
	ssize_t size = read_all(file, fd);
	if (size < 0)
		return;
	for (int i = 0; i < SYNCED_RECORDS; i++) {
		if (!has_version(i, 1, size)) {
			fprintf(stderr, "%s has lost its synced record %d\n", names[file], i);
			errors++;
		}
	}
	int lost = count_outdated(file, size);
	if (lost > 0)
		printf("%s %d\n", names[file], lost);
	put_all(file, fd, model->records[file]);
	judge(file, "the repairing descriptor", read_all(file, fd));
	check(close(fd) == 0, "close", file);
}

int main(int argc, char **argv) {
	int fd = argc == 3 ? open(argv[2], O_RDWR | O_CREAT, 0644) : -1;
	if (fd < 0 || ftruncate(fd, sizeof *model) != 0 ||
	    (model = mmap(NULL, sizeof *model, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0)) == MAP_FAILED) {
		perror("cannot map the model");
		return EXIT_FAILURE;
	}
	signal(SIGBUS, on_bus_error);
	if (strcmp(argv[1], "work") == 0)
		work();
	else
		for (int file = 0; file < FILES; file++)
			recover(file);
	return errors == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
