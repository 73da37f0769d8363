"""Evidence ablation: less evidence never gives a lower limit or a cleaner verdict."""
