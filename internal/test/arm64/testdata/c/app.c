// A CGI program. Its variables are volatile so that the compiler cannot remove the work.
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static volatile int64_t state = 1;

static void recurse(void) {
	if (state) recurse();
	state++;
}

int main(void) {
	const char *path = getenv("PATH_INFO");
	if (!strcmp(path, "/loop")) while (state) {}
	if (!strcmp(path, "/recursion")) recurse();
	if (!strcmp(path, "/out-of-bounds")) *(volatile int *)0xfffffff0 = 1;

	for (int i = 0; i < 10000; i++) state = state * 16807 % 2147483647;
	printf("Content-Type: text/plain\n\n%lld", state);
}
