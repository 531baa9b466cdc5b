# Runs the checks and campaigns of checks.toml.

# The logs, and the files of the jobs that have failed.
RELEASE_STATE ?= $(CACHE)/release-check
RELEASE_CHECK = python3 -B tests/release/check.py
NAME ?=
PART ?=
FEATURE ?=
MINUTES ?= 20

##@ Check a release

release-check: tools-python ## Run the checks without a current result; PART, FEATURE or NAME selects some (root, Go)
	@deploy/setup/packages git
	@$(RELEASE_CHECK) check $(RELEASE_STATE) --part '$(PART)' --feature '$(FEATURE)' --names '$(NAME)'

release-table: tools-python ## Print the committed results, and which are out of date
	@$(RELEASE_CHECK) table $(RELEASE_STATE)

campaign: tools-python ## Continue the campaign NAME from the ledger, for MINUTES
	@$(RELEASE_CHECK) campaign $(RELEASE_STATE) --names '$(NAME)' --minutes $(MINUTES)

run: tools-python ## Run the check or campaign NAME with FLAGS, MODE or SEED, and record nothing
	@+$(RELEASE_CHECK) run $(RELEASE_STATE) --names '$(NAME)'
