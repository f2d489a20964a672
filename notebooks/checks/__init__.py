"""The checks of the exercises, one module per notebook. They contain the answers, so they are not in the cells."""
