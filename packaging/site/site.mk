# Targets for the manual as a website, included by the Makefile.

MDBOOK ?= bin/mdbook/bin/mdbook

# Links to source files and examples lead here.
SOURCE_URL ?= https://github.com/perigee-edge/perigee/blob/main

# The path at which the site is published. Only the 404 page needs it, because the other pages have relative links.
SITE_PATH ?= /

bin/mdbook/bin/mdbook:
	micromamba create -y -q -p $(CURDIR)/bin/mdbook -c conda-forge mdbook=0.5.2

.PHONY: site
site: $(MDBOOK) ## build the manual with navigation and search into bin/site (needs micromamba, or MDBOOK=PATH)
	rm -rf bin/book
	go run -C packaging ./site -root $(CURDIR) -out $(CURDIR)/bin/book/src -source-url $(SOURCE_URL)
	cp packaging/site/book.toml bin/book
	MDBOOK_OUTPUT__HTML__SITE_URL=$(SITE_PATH) $(MDBOOK) build --dest-dir $(CURDIR)/bin/site bin/book

.PHONY: test-site
test-site: site $(DASHBOARDTOOLS) ## search the manual's site and check its links in a browser (needs chromium and npm)
	CHROMIUM=$$(command -v chromium) node cmd/perigee/dashboard/browser/site.mjs bin/site
