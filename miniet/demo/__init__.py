"""The loads of `miniet demo`, written to be copied: they use only public names."""
