"""``dnslb explain``: the reference's entry for one alert or setting, on the terminal."""
