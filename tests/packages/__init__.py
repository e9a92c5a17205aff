"""`make dist-test`: the packages in dist/, installed by path outside the checkout."""
